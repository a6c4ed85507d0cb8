//! A node with the life-cycle test's application, in one of its releases.

use quorate::cluster::{Cluster, Config};
use quorate_life_cycle::Release;

use crate::Result;

pub(crate) async fn serve(release: &str) -> Result {
    tracing_subscriber::fmt().with_ansi(false).init();
    let release = match release {
        "old" => Release::Old,
        "broken" => Release::Broken,
        _ => Release::New,
    };
    let cluster = Cluster::start(Config::from_env()?).await?;
    let _application = quorate_life_cycle::start(&cluster, release).await?;
    Ok(cluster.run().await?)
}
