//! Step 0: an axum service without quorate. It keeps short links in a database.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{BoxError, Router};

use crate::database::{Database, http_client};
use crate::server::{Reply, serve};

pub(crate) async fn run() -> Result<(), BoxError> {
    let database = Database::new(http_client())?;
    let router = shorten_route(database.clone()).merge(follow_route(database));
    serve(router, || true).await
}

pub(super) fn shorten_route(database: Database) -> Router {
    Router::new().route("/links", post(shorten)).with_state(database)
}

pub(super) fn follow_route(database: Database) -> Router {
    Router::new().route("/links/{code}", get(follow)).with_state(database)
}

pub(super) fn redirect(target: Option<String>) -> Response {
    match target {
        Some(target) => (StatusCode::FOUND, [(LOCATION, target)]).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn shorten(State(database): State<Database>, target: String) -> Reply<String> {
    Ok(database.insert(target).await?)
}

async fn follow(State(database): State<Database>, Path(code): Path<String>) -> Reply<Response> {
    Ok(redirect(database.get(&code).await?))
}
