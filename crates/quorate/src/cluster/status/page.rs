//! The routes `/status` and `/`. The page is static, and draws what it fetches from `/status`.

use hyper::{Method, Request, Response, StatusCode, header, http};

use super::Board;

/// `None` if the request is for another route.
pub(in crate::cluster) async fn answer<B>(
    board: &Board,
    request: &Request<B>,
) -> Option<http::Result<Response<String>>> {
    if request.method() != Method::GET && request.method() != Method::HEAD {
        return None;
    }
    let response = Response::builder()
        .header(header::CACHE_CONTROL, "no-store")
        .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    Some(match request.uri().path() {
        "/status" => match board.recent().await {
            Some(json) => response.header(header::CONTENT_TYPE, "application/json").body(format!("{json}\n")),
            None => response
                .status(StatusCode::SERVICE_UNAVAILABLE)
                .header(header::CONTENT_TYPE, "text/plain; charset=utf-8")
                .body("the node is stopping\n".to_owned()),
        },
        // Any other client gets a 404, so that a probe of `/` does not pass.
        "/" if asks_for_html(request) => response
            .header(header::CONTENT_TYPE, "text/html; charset=utf-8")
            .header(header::CONTENT_SECURITY_POLICY, POLICY)
            .body(include_str!("page.html").to_owned()),
        _ => return None,
    })
}

fn asks_for_html<B>(request: &Request<B>) -> bool {
    let mut accepted = request.headers().get_all(header::ACCEPT).iter();
    accepted.any(|types| types.to_str().is_ok_and(|types| types.contains("text/html")))
}

/// The page loads nothing but the status.
const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'; img-src data:";
