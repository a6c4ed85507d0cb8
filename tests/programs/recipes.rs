//! Calls the pages' client recipes, which are functions that need a server.

use axum::Router;
use quorate_balance::Client;
use quorate_client_tests::health_server::{Health, HealthServer};
use quorate_client_tests::orders_server::{Orders, OrdersServer};
use quorate_client_tests::{HealthRequest, HealthResponse, Order, OrdersClient};
use quorate_discovery::{Discovery, Instance, Static};
use quorate_resilience::clock::TokioClock;
use quorate_resilience::{Pipeline, Stages};
use tokio::net::TcpListener;
use tonic::service::Routes;
use tonic::transport::Endpoint;
use tonic::{Request, Response, Status, Streaming};

#[tokio::test]
async fn the_http_recipes_reach_a_server() {
    // The recipes build reqwest clients of their own, which need a default provider.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let address = serve(Router::new().fallback(async |body: String| body)).await;
    let url = format!("http://{address}/");
    assert_eq!(crate::hyper_layer(&url).await.unwrap(), 200);
    assert_eq!(crate::reqwest_layer(&url).await.unwrap(), "one book");
    assert_eq!(crate::with_reqwest(&[address.clone()]).await.unwrap(), "one book");

    let lists = Static::new();
    lists.set("orders", [Instance::new("one", address.clone())]).unwrap();
    assert_eq!(crate::discovered(&Discovery::new(lists)).await.unwrap(), 200);

    let proxy = serve(crate::forwarding(Client::builder().backends([&address]).unwrap())).await;
    let request = reqwest::Client::new().put(format!("http://{proxy}/orders/7")).body("two books");
    assert_eq!(request.send().await.unwrap().text().await.unwrap(), "two books");
}

#[tokio::test]
async fn the_grpc_recipes_reach_a_server() {
    let routes = Routes::new(OrdersServer::new(Echo)).add_service(HealthServer::new(Echo));
    let address = serve(routes.into_axum_router()).await;
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    assert_eq!(crate::with_tonic(&[address]).await.unwrap().id, 7);
    assert_eq!(crate::tonic_layer(channel.clone()).await.unwrap().id, 7);
    let pipeline = Pipeline::new("orders", TokioClock::new(), Stages::new()).unwrap();
    assert_eq!(crate::tonic_method(&pipeline, &OrdersClient::new(channel), 8).await.unwrap().id, 8);
}

async fn serve(app: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(axum::serve(listener, app).into_future());
    address
}

/// Answers each call with its request.
struct Echo;

#[tonic::async_trait]
impl Orders for Echo {
    type TrackStream = Streaming<Order>;

    async fn get(&self, request: Request<Order>) -> Result<Response<Order>, Status> {
        Ok(Response::new(request.into_inner()))
    }

    async fn place(&self, request: Request<Order>) -> Result<Response<Order>, Status> {
        self.get(request).await
    }

    async fn track(&self, request: Request<Streaming<Order>>) -> Result<Response<Streaming<Order>>, Status> {
        Ok(Response::new(request.into_inner()))
    }
}

#[tonic::async_trait]
impl Health for Echo {
    async fn check(&self, _: Request<HealthRequest>) -> Result<Response<HealthResponse>, Status> {
        Ok(Response::new(HealthResponse { status: 1 }))
    }
}
