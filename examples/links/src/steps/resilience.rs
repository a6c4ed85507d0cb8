//! Step 1: retries and a circuit breaker towards the database, and load shedding towards the visitors.

use std::sync::Arc;

use axum::body::Body;
use axum::{BoxError, Router};
use quorate::resilience::http_middleware::{ClientLayer, LoadShedLayer};
use quorate::resilience::{Breaker, Stages};
use tower::Layer;

use super::plain;
use crate::database::{Database, http_client};
use crate::server::serve;

pub(crate) async fn run() -> Result<(), BoxError> {
    let database = database()?;
    let router = plain::shorten_route(database.clone()).merge(plain::follow_route(database));
    serve(shed_load(router)?, || true).await
}

pub(super) fn database() -> Result<Database, BoxError> {
    let breaker = Arc::new(Breaker::new(Default::default())?);
    let layer = ClientLayer::new().add_stages(Stages::new().breaker(breaker))?;
    Database::new(layer.with_body(Body::new).layer(http_client()))
}

pub(super) fn shed_load(router: Router) -> Result<Router, BoxError> {
    Ok(router.layer(LoadShedLayer::new(1_000)?))
}
