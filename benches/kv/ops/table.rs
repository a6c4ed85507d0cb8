//! Runs a row at each size, in alternating turns, and prints the medians.

use std::pin::Pin;

use futures::FutureExt;
use futures::future::{LocalBoxFuture, MaybeDone, maybe_done};
use quorate_benches::{Row, measure, median, setting};

use super::calls::{Figure, Sample};
use crate::Etcd;

/// Where the callers run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Interface {
    /// In a process without a node.
    Remote,
    /// In the process of a node, which is the leader if the service has one.
    Embedded,
}

/// Rows that share their contenders. A contender starts when a selected row first needs it.
pub(super) struct Table<C> {
    prefix: &'static str,
    scales: Vec<usize>,
    /// Ours, and then etcd if it takes part.
    contenders: Vec<MaybeDone<LocalBoxFuture<'static, C>>>,
}

/// What a row varies, and the usual number of those.
pub(super) type Size = (&'static str, usize);

impl Table<()> {
    /// For rows that start what they need in each turn.
    pub(super) fn fresh() -> Self {
        Self::new(Interface::Remote, scales(), async {})
    }
}

impl<C> Table<C> {
    pub(super) fn new(
        interface: Interface,
        scales: Vec<usize>,
        ours: impl Future<Output = C> + 'static,
    ) -> Self {
        let prefix = if interface == Interface::Embedded { "ops/embedded" } else { "ops" };
        Self { prefix, scales, contenders: vec![maybe_done(ours.boxed_local())] }
    }

    pub(super) fn add_etcd(&mut self, etcd: impl Future<Output = C> + 'static) {
        self.contenders.push(maybe_done(etcd.boxed_local()));
    }

    /// Runs `turn` on all contenders.
    pub(super) async fn row(&mut self, name: &str, size: Size, turn: impl AsyncFn(&mut C, usize) -> Sample) {
        self.run(name, size, self.contenders.len(), turn).await;
    }

    /// Runs `turn` without etcd.
    pub(super) async fn alone(
        &mut self,
        name: &str,
        size: Size,
        turn: impl AsyncFn(&mut C, usize) -> Sample,
    ) {
        self.run(name, size, 1, turn).await;
    }

    async fn run(
        &mut self,
        name: &str,
        (parameter, usual): Size,
        count: usize,
        turn: impl AsyncFn(&mut C, usize) -> Sample,
    ) {
        for size in self.scales.iter().map(|scale| usual * scale) {
            let name = format!("{}/{name}/{parameter}={size}", self.prefix);
            if !is_selected(&name) {
                continue;
            }
            for contender in &mut self.contenders[..count] {
                contender.await;
            }
            let mut samples = vec![Vec::new(); count];
            for first in 0..setting("TURNS", 5).max(1) {
                for at in (first..first + count).map(|at| at % count) {
                    let contender = Pin::new(&mut self.contenders[at]).output_mut().expect("it has started");
                    samples[at].push(Box::pin(turn(contender, size)).await);
                }
            }
            print(&name, &samples);
        }
    }
}

fn print(name: &str, samples: &[Vec<Sample>]) {
    for (at, &Figure { name: figure, unit, better, .. }) in samples[0][0].figures.iter().enumerate() {
        let name = &format!("{name}/{figure}");
        let median_of = |turns: &[Sample]| median(turns.iter().map(|turn| turn.figures[at].value));
        let ours = median_of(&samples[0]);
        // Our further figures come after those that etcd has too.
        match samples.get(1).filter(|etcd| at < etcd[0].figures.len()) {
            Some(etcd) => {
                println!(
                    "{}",
                    Row { name, ours, peer: median_of(etcd), peer_name: &Etcd::name(), unit, better }
                );
            }
            None => measure(name, ours, unit),
        }
    }
}

/// Whether a row starts with one of the filters. As in `quorate_benches::selected`, the name counts as ending
/// in a slash.
pub(super) fn is_selected(name: &str) -> bool {
    let name = format!("{name}/");
    let has_flag = |flag| std::env::args().any(|argument| argument == flag);
    !has_flag("--list")
        && std::env::args().any(|filter| filter.starts_with("ops") && name.starts_with(&filter))
}

/// The factors by which each row's usual size is multiplied.
pub(super) fn scales() -> Vec<usize> {
    let scales = setting("SCALES", "1,10".to_owned());
    let parse = |scale: &str| scale.parse().ok().filter(|scale| *scale > 0);
    scales.split(',').map(|scale| parse(scale).expect("SCALES lists numbers from 1, as in 1,10")).collect()
}
