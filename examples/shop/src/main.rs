//! One node of the shop. `README.md` lists its settings.

use std::env;
use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use quorate::cluster::{Backups, Cluster, Config};
use shop::Shop;
use tokio::net::{TcpListener, TcpStream};

async fn serve() -> Result<(), Box<dyn Error>> {
    let config = match env::var_os("SHOP_LOCAL") {
        Some(directory) => Config::local(directory),
        None => Config::from_env()?,
    };
    let address = env::var("SHOP_HTTP").unwrap_or_else(|_| "127.0.0.1:3000".to_owned());
    let cluster = Cluster::start(config).await?;
    // The node is not ready until the shop listens.
    let port = address.clone();
    cluster.add_check("port", Duration::from_secs(1), move || TcpStream::connect(port.clone()))?;
    let shop = Shop::start(&cluster).await?;
    if let Some(directory) = env::var_os("SHOP_BACKUPS") {
        let seconds = env::var("SHOP_BACKUP_SECONDS").map_or(Ok(3600), |text| text.parse());
        let seconds = seconds.map_err(|error| format!("SHOP_BACKUP_SECONDS: {error}"))?;
        cluster.schedule_backups(&shop.products, Backups::new(directory, Duration::from_secs(seconds)))?;
    }

    let listener =
        TcpListener::bind(&address).await.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    let server = axum::serve(listener, shop.router()).with_graceful_shutdown(cluster.stopping());
    Ok(cluster.run_until(server).await??)
}

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().with_ansi(false).init();
    if let Err(error) = serve().await {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
