//! A stand-in for the service's database of links.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{post, put};
use tokio::net::TcpListener;

pub(super) struct Database {
    pub(super) address: SocketAddr,
    table: Shared,
}

type Shared = Arc<Mutex<Table>>;

#[derive(Default)]
struct Table {
    targets: BTreeMap<String, String>,
    reads: BTreeMap<String, usize>,
    /// The repeatable requests since the database has begun to fail some of them.
    repeatable: Option<usize>,
}

impl Database {
    /// Serves until the runtime ends.
    pub(super) async fn start() -> Self {
        let table = Shared::default();
        let router =
            Router::new().route("/links/", post(insert)).route("/links/{code}", put(store).get(read));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(axum::serve(listener, router.with_state(Arc::clone(&table))).into_future());
        Self { address, table }
    }

    pub(super) fn fail_some_repeatable_requests(&self) {
        self.table.lock().unwrap().repeatable = Some(0);
    }

    pub(super) fn failures(&self) -> usize {
        self.table.lock().unwrap().repeatable.unwrap_or(0) / FAILURE_PERIOD
    }

    pub(super) fn reads_of(&self, code: &str) -> usize {
        self.table.lock().unwrap().reads[code]
    }
}

impl Table {
    fn admit_repeatable(&mut self) -> Result<(), StatusCode> {
        let Some(count) = &mut self.repeatable else { return Ok(()) };
        *count += 1;
        if count.is_multiple_of(FAILURE_PERIOD) { Err(StatusCode::SERVICE_UNAVAILABLE) } else { Ok(()) }
    }
}

async fn insert(State(table): State<Shared>, target: String) -> String {
    let mut table = table.lock().unwrap();
    let code = table.targets.len().to_string();
    table.targets.insert(code.clone(), target);
    code
}

/// A code that the service gave to two links would replace the first link, and the last read would show that.
async fn store(
    State(table): State<Shared>,
    Path(code): Path<String>,
    target: String,
) -> Result<(), StatusCode> {
    let mut table = table.lock().unwrap();
    table.admit_repeatable()?;
    table.targets.insert(code, target);
    Ok(())
}

async fn read(State(table): State<Shared>, Path(code): Path<String>) -> Result<String, StatusCode> {
    let mut table = table.lock().unwrap();
    table.admit_repeatable()?;
    *table.reads.entry(code.clone()).or_default() += 1;
    table.targets.get(&code).cloned().ok_or(StatusCode::NOT_FOUND)
}

const FAILURE_PERIOD: usize = 50;
