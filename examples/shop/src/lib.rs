//! A web shop that embeds a cluster: products in a key-value store, orders in a state machine, and a job that
//! ships them.

mod orders;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, put};
use quorate::cluster::{Cluster, Error, Handle, Job};
use quorate::kv::{Bytes, Member};
use quorate::raft::Node;

use self::orders::{Command, Orders};

/// The shop's services on one node.
#[derive(Clone)]
pub struct Shop {
    cluster: Cluster,
    /// Each product's description. It also holds the locks of the jobs.
    pub products: Member,
    orders: Node<Orders>,
}

impl Shop {
    /// Starts the services and the job. `main` and the tests both call it.
    pub async fn start(cluster: &Cluster) -> Result<Self, Error> {
        let products = cluster.kv("products").await?;
        let orders = cluster.state_machine("orders", Orders::default()).await?;
        let shipped = orders.clone();
        cluster
            .start_job(&products, Job::singleton("ship", move |run| orders::ship(shipped.clone(), run)))?;
        Ok(Self { cluster: cluster.clone(), products, orders })
    }

    /// The HTTP routes. Any node answers any request.
    pub fn router(&self) -> Router {
        Router::new()
            .route("/products/{product}", put(put_product).get(product))
            .route("/orders/{order}", put(place_order).get(order))
            .route("/members", get(members))
            .route("/ready", get(async |State(shop): State<Self>| shop.cluster.health().map_err(unavailable)))
            .with_state(self.clone())
    }
}

type Reply<T> = Result<T, (StatusCode, String)>;

async fn put_product(State(shop): State<Shop>, Path(product): Path<String>, description: Bytes) -> Reply<()> {
    shop.products.put(format!("products/{product}"), description).await.map_err(unavailable)?;
    Ok(())
}

async fn product(State(shop): State<Shop>, Path(product): Path<String>) -> Reply<Bytes> {
    let entry = shop.products.get(format!("products/{product}")).await.map_err(unavailable)?;
    entry.map(|entry| entry.value).ok_or((StatusCode::NOT_FOUND, "no such product\n".to_owned()))
}

async fn place_order(State(shop): State<Shop>, Path(order): Path<String>, name: String) -> Reply<()> {
    product(State(shop.clone()), Path(name.clone())).await?;
    shop.orders.propose(Command::Place { order, product: name }).await.map_err(unavailable)
}

async fn order(State(shop): State<Shop>, Path(order): Path<String>) -> Reply<&'static str> {
    let state = shop.orders.read(move |orders| match orders.open.get(&order) {
        Some(_) => Ok("open\n"),
        None if orders.shipped.contains(&order) => Ok("shipped\n"),
        None => Err((StatusCode::NOT_FOUND, "no such order\n".to_owned())),
    });
    state.await.map_err(unavailable)?
}

async fn members(State(shop): State<Shop>) -> Reply<String> {
    Ok(format!("{}\n", shop.cluster.members().await.map_err(unavailable)?))
}

fn unavailable(error: impl std::fmt::Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))
}
