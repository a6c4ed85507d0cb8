//! The client of the database that has the links. The service has that database before it adopts quorate, and
//! reaches it over HTTP.

use axum::BoxError;
use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::http::{Method, Request, Response, StatusCode};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

use crate::setting;

#[derive(Clone)]
pub(crate) struct Database {
    address: String,
    client: BoxCloneSyncService<Request<Body>, Response<Body>, BoxError>,
}

impl Database {
    /// `client` is [`http_client`], with any tower layers around it.
    pub(crate) fn new<S, B>(client: S) -> Result<Self, BoxError>
    where
        S: Service<Request<Body>, Response = Response<B>, Error: Into<BoxError>, Future: Send>,
        S: Clone + Send + Sync + 'static,
        B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let client = client.map_response(|response| response.map(Body::new)).map_err(Into::into);
        Ok(Self { address: setting("LINKS_DATABASE")?, client: BoxCloneSyncService::new(client) })
    }

    /// Stores a link under a code that the database chooses. A repetition would store a second link.
    pub(crate) async fn insert(&self, target: String) -> Result<String, BoxError> {
        Ok(self.send(Method::POST, "", target).await?.ok_or("the database has no table of links")?)
    }

    /// Stores a link under the caller's code. A repetition changes nothing.
    pub(crate) async fn put(&self, code: &str, target: String) -> Result<(), BoxError> {
        self.send(Method::PUT, code, target).await?.ok_or("the database has no table of links")?;
        Ok(())
    }

    pub(crate) async fn get(&self, code: &str) -> Result<Option<String>, BoxError> {
        // The code comes from a visitor, and becomes a part of the database's URL.
        if !code.starts_with(|c: char| c.is_ascii_digit()) || !code.chars().all(is_code_character) {
            return Ok(None);
        }
        self.send(Method::GET, code, String::new()).await
    }

    async fn send(&self, method: Method, code: &str, body: String) -> Result<Option<String>, BoxError> {
        let uri = format!("http://{}/links/{code}", self.address);
        let request = Request::builder().method(method).uri(uri).body(Body::from(body))?;
        let response = self.client.clone().oneshot(request).await?;
        let status = response.status();
        let body = to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await?;
        match status {
            StatusCode::OK => Ok(Some(String::from_utf8(body.into())?)),
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(format!("the database answered {status}").into()),
        }
    }
}

pub(crate) fn http_client() -> Client<HttpConnector, Body> {
    Client::builder(TokioExecutor::new()).build_http()
}

fn is_code_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '@')
}

const RESPONSE_BYTES_MAX: usize = 16 * 1024;
