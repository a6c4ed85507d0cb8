//! The docs' client recipes, and the gRPC services that they call.

#![expect(missing_docs, reason = "the recipes are explained on their pages, and the services are generated")]

pub use self::orders_client::OrdersClient;

include!(concat!(env!("OUT_DIR"), "/shop.Orders.rs"));
include!(concat!(env!("OUT_DIR"), "/grpc.health.v1.Health.rs"));

#[expect(
    unused,
    unreachable_pub,
    reason = "not every recipe uses the gRPC types, and nothing calls the README's `main`"
)]
pub mod recipes {
    include!(concat!(env!("OUT_DIR"), "/recipes.rs"));
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Order {
    #[prost(uint32, tag = "1")]
    pub id: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct HealthRequest {
    #[prost(string, tag = "1")]
    pub service: String,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct HealthResponse {
    /// 1 is `SERVING`, and 2 is `NOT_SERVING`.
    #[prost(int32, tag = "1")]
    pub status: i32,
}
