//! The limits and timeouts of an endpoint.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use quorate_core::{Checkable, InvalidConfig};
use quorate_transport::ProtocolId;
use quorate_transport::backend::BODY_MAX_LEAST;

/// The limits and timeouts of an [`Endpoint`](crate::Endpoint). The defaults suit a cluster in one region.
///
/// Most deployments set at most these fields:
///
/// | Field | Set it |
/// |---|---|
/// | [`body_max`](Self::body_max) | for messages over 4 MiB |
/// | [`connections_max`](Self::connections_max) | for over 1,024 connections of peers and clients |
/// | [`bulk_window`](Self::bulk_window) | for fast transfers between regions |
/// | [`silence_max`](Self::silence_max) | to close a dead connection sooner or later |
///
/// Durations must be above zero and at most one day. Counts and sizes must be at least 1 unless a range is
/// given.
///
/// ```
/// use std::time::Duration;
/// use quorate_net::EndpointConfig;
///
/// // A cross-region link: 100 MB/s with a round trip of 150 ms.
/// let mut config = EndpointConfig::default();
/// config.bulk_window = 16 << 20;
/// config.handshake_timeout = Duration::from_secs(10);
/// assert!(config.check().is_ok());
/// ```
#[derive(Clone, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct EndpointConfig {
    /// Maximum body size in bytes, sent or received: 1 MiB to 1 GiB. Default: 4 MiB.
    ///
    /// This bounds memory: each connection can hold one partly received body per lane. Large bodies are
    /// fragmented and do not block higher-priority lanes.
    ///
    /// Use the same value on all nodes. A body over a peer's lower limit fails with `TooLarge`, but such a
    /// one-way message is dropped silently if it was queued before the first connection.
    #[doc(alias = "max_message_size")]
    pub body_max: usize,
    /// Maximum messages in the send queue of one peer and lane. Default: 4,096.
    pub queue_messages: usize,
    /// Maximum body bytes in the send queue of one peer and lane, at least [`body_max`](Self::body_max).
    /// Default: 16 MiB.
    ///
    /// It also bounds the incoming requests that are deferred while a peer has 1 MiB of unread responses.
    /// Further requests fail with `Overloaded`. Control requests are not deferred; reading stops when 2 MiB
    /// of control responses are pending.
    #[doc(alias = "backpressure")]
    pub queue_bytes: usize,
    /// Maximum outstanding calls to one peer, 1 to 2²⁰, with the bulk lane counted separately. Further calls
    /// fail with `Full`. Default: 4,096.
    pub calls_out_max: usize,
    /// Maximum concurrent incoming calls per protocol. Further calls fail with `Overloaded`. Default: 2,048.
    pub calls_in_max: usize,
    /// Per-protocol overrides, each 1 to [`calls_in_max`](Self::calls_in_max). Use them to bound the memory
    /// of expensive calls. A node's `Rpc` to itself counts too. Default: none.
    pub calls_in_of: BTreeMap<ProtocolId, usize>,
    /// Maximum concurrent incoming calls from one peer, across protocols. Further calls fail with
    /// `Overloaded`. Default: 512.
    ///
    /// Control calls have a separate allowance of the same size. With the defaults, one peer can use half of
    /// [`calls_in_max`](Self::calls_in_max). Several peers can exhaust it, so give critical calls their own
    /// protocol.
    ///
    /// A call stops counting once its response is queued, and responses to slow readers are not dropped. A
    /// slow peer can therefore hold 3 × this limit × the largest response in memory. For large responses,
    /// lower the limit or use bulk streams.
    pub peer_calls_max: usize,
    /// Maximum request body bytes in one peer's concurrent calls, with control calls counted separately. A
    /// larger request is accepted if it is alone. Further calls fail with `Overloaded`. Default: 64 MiB.
    pub peer_bytes_max: usize,
    /// Maximum handlers per connection that are still running after cancellation. At the limit, new calls and
    /// streams fail with `Overloaded`, so retries cannot pile up blocked handlers. Default: 1,024.
    pub orphans_max: usize,
    /// Flow-control window of a bulk stream in bytes: 64 KiB to 1 GiB. Default: 1 MiB, or 10 ms at 100 MB/s.
    ///
    /// For distant peers, use the bandwidth-delay product. A slow receiver uses up to three times this much
    /// memory per stream.
    pub bulk_window: usize,
    /// Send buffer of a [`BulkSink`](crate::bulk::BulkSink) in bytes. Default: 1 MiB.
    pub bulk_buffer: usize,
    /// Maximum concurrent bulk streams per peer and direction. Further streams fail with `Full` at the sender
    /// or `Overloaded` at the receiver. Default: 16.
    pub bulk_streams_max: usize,
    /// Idle timeout of a bulk stream. It must cover the receiver's time to store the last data and respond.
    /// Default: 60 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub bulk_idle_max: Duration,
    /// Maximum accepted connections. Each peer uses up to two, and a replacement shares its predecessor's
    /// slot. Further handshakes fail with [`Refusal::Full`](quorate_transport::error::Refusal::Full). Default:
    /// 1,024.
    ///
    /// Clients cannot lock the cluster's nodes out. A peer whose address this node has is admitted above the
    /// limit. Other nodes with a listener, which may be joining, can exceed it by an eighth.
    ///
    /// On Unix, clients are also refused
    /// [near the open file limit](crate::manual::operations#file-descriptors), so that the process's files
    /// and peers have descriptors.
    pub connections_max: usize,
    /// Maximum incoming handshakes in progress. Default: 256.
    ///
    /// At the limit, new connections wait until a handshake ends or
    /// [stalls](crate::manual::operations#bursts-of-connections).
    ///
    /// At most 8 of them use the descriptors that are reserved below the open file limit.
    pub handshakes_max: usize,
    /// Timeout for connecting, and again for the handshake. Allow several round trips to the farthest peer.
    /// Default: 3 s.
    #[doc(alias = "connect_timeout")]
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub handshake_timeout: Duration,
    /// Initial reconnect backoff, before jitter. Default: 50 ms.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub backoff_min: Duration,
    /// Maximum reconnect backoff, at least [`backoff_min`](Self::backoff_min). A returning peer may wait this
    /// long unless it connects first. Default: 2 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub backoff_max: Duration,
    /// Retry delay after a rejected handshake, before jitter. It also applies when the peer is at its
    /// connection limit. Default: 10 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub refused_retry: Duration,
    /// Idle time before a keepalive ping. Default: 2 s.
    #[doc(alias = "keepalive")]
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub ping_interval: Duration,
    /// Keepalive timeout: a connection without peer activity for this long is closed, and its calls fail.
    /// Default: 6 s.
    ///
    /// It must be at least twice [`ping_interval`](Self::ping_interval). It must also exceed each peer's ping
    /// interval, because only the dialling side sends keepalives. Received data and progress of a blocked
    /// write both count as activity. A peer that sends but reads no responses for four times this long is
    /// also disconnected.
    #[doc(alias = "idle_timeout")]
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub silence_max: Duration,
    /// Maximum age of an [authenticated](crate::stream::Stream::proven) connection. Renewal checks the certificates
    /// again. Default: 1 hour.
    ///
    /// Each connection is renewed at a random age between half and all of this value. The new connection
    /// opens before the old one drains, which preserves one-way messages and their order. Calls that outlast
    /// [`connection_age_grace`](Self::connection_age_grace) fail with `Indeterminate`, and bulk streams with
    /// `Lost`.
    ///
    /// It must be at least four times the grace period. Use the same value on all nodes.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub connection_age_max: Duration,
    /// Time limit for each phase of a connection renewal. Default: 10 s.
    ///
    /// 1. Open the replacement. If this fails, the old connection is closed.
    /// 2. Wait for calls and streams in flight. Nothing new is sent in the last 100 ms.
    /// 3. Finish writing partly sent messages.
    /// 4. Wait for the peer to read them.
    ///
    /// The accepting side closes a connection that outlives the maximum age by four grace periods.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub connection_age_grace: Duration,
    /// Time limit for [`shutdown`](crate::Endpoint::shutdown). Individual connections get a fraction of it to
    /// close. Default: 2 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub shutdown_max: Duration,
    /// Seed for jitter, for reproducible tests. The default, `None`, uses operating system randomness.
    pub seed: Option<u64>,
}

impl Default for EndpointConfig {
    fn default() -> Self {
        Self {
            body_max: 4 << 20,
            queue_messages: 4096,
            queue_bytes: 16 << 20,
            calls_out_max: 4096,
            calls_in_max: 2048,
            calls_in_of: BTreeMap::new(),
            peer_calls_max: 512,
            peer_bytes_max: 64 << 20,
            orphans_max: 1024,
            bulk_window: 1 << 20,
            bulk_buffer: 1 << 20,
            bulk_streams_max: 16,
            bulk_idle_max: Duration::from_secs(60),
            connections_max: 1024,
            handshakes_max: 256,
            handshake_timeout: Duration::from_secs(3),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(2),
            refused_retry: Duration::from_secs(10),
            ping_interval: Duration::from_secs(2),
            silence_max: Duration::from_secs(6),
            connection_age_max: Duration::from_secs(60 * 60),
            connection_age_grace: Duration::from_secs(10),
            shutdown_max: Duration::from_secs(2),
            seed: None,
        }
    }
}

impl EndpointConfig {
    /// Validates the configuration. Starting an endpoint also does this.
    ///
    /// # Errors
    ///
    /// The first invalid field.
    #[doc(alias = "validate")]
    pub fn check(&self) -> Result<(), InvalidConfig> {
        let calls_in = 1..=self.calls_in_max;
        let rules: &[Rule<'_>] = &[
            (
                "body_max",
                &self.body_max,
                "1 MiB to 1 GiB",
                (BODY_MAX_LEAST..=1 << 30).contains(&self.body_max),
            ),
            ("queue_messages", &self.queue_messages, "at least 1", self.queue_messages > 0),
            ("queue_bytes", &self.queue_bytes, "at least body_max", self.queue_bytes >= self.body_max),
            ("calls_out_max", &self.calls_out_max, "1 to 2^20", (1..=1 << 20).contains(&self.calls_out_max)),
            ("calls_in_max", &self.calls_in_max, "at least 1", self.calls_in_max > 0),
            (
                "calls_in_of",
                &self.calls_in_of,
                "1 to calls_in_max each",
                self.calls_in_of.values().all(|max| calls_in.contains(max)),
            ),
            ("peer_calls_max", &self.peer_calls_max, "at least 1", self.peer_calls_max > 0),
            ("peer_bytes_max", &self.peer_bytes_max, "at least 1", self.peer_bytes_max > 0),
            ("orphans_max", &self.orphans_max, "at least 1", self.orphans_max > 0),
            (
                "bulk_window",
                &self.bulk_window,
                "64 KiB to 1 GiB",
                (64 << 10..=1 << 30).contains(&self.bulk_window),
            ),
            ("bulk_buffer", &self.bulk_buffer, "at least 1", self.bulk_buffer > 0),
            ("bulk_streams_max", &self.bulk_streams_max, "at least 1", self.bulk_streams_max > 0),
            ("bulk_idle_max", &self.bulk_idle_max, "above zero", !self.bulk_idle_max.is_zero()),
            ("bulk_idle_max", &self.bulk_idle_max, A_DAY, self.bulk_idle_max <= DURATION_MAX),
            ("connections_max", &self.connections_max, "at least 1", self.connections_max > 0),
            ("handshakes_max", &self.handshakes_max, "at least 1", self.handshakes_max > 0),
            ("handshake_timeout", &self.handshake_timeout, "above zero", !self.handshake_timeout.is_zero()),
            ("backoff_min", &self.backoff_min, "above zero", !self.backoff_min.is_zero()),
            ("backoff_max", &self.backoff_max, "at least backoff_min", self.backoff_max >= self.backoff_min),
            ("refused_retry", &self.refused_retry, "above zero", !self.refused_retry.is_zero()),
            ("ping_interval", &self.ping_interval, "above zero", !self.ping_interval.is_zero()),
            (
                "silence_max",
                &self.silence_max,
                "at least twice ping_interval",
                self.silence_max / 2 >= self.ping_interval,
            ),
            (
                "connection_age_max",
                &self.connection_age_max,
                "above zero",
                !self.connection_age_max.is_zero(),
            ),
            (
                "connection_age_grace",
                &self.connection_age_grace,
                "above zero",
                !self.connection_age_grace.is_zero(),
            ),
            ("shutdown_max", &self.shutdown_max, "above zero", !self.shutdown_max.is_zero()),
            ("connection_age_max", &self.connection_age_max, A_DAY, self.connection_age_max <= DURATION_MAX),
            (
                "connection_age_grace",
                &self.connection_age_grace,
                A_DAY,
                self.connection_age_grace <= DURATION_MAX,
            ),
            (
                "connection_age_max",
                &self.connection_age_max,
                "at least four times connection_age_grace",
                self.connection_age_max / 4 >= self.connection_age_grace,
            ),
            ("handshake_timeout", &self.handshake_timeout, A_DAY, self.handshake_timeout <= DURATION_MAX),
            ("backoff_max", &self.backoff_max, A_DAY, self.backoff_max <= DURATION_MAX),
            ("refused_retry", &self.refused_retry, A_DAY, self.refused_retry <= DURATION_MAX),
            ("silence_max", &self.silence_max, A_DAY, self.silence_max <= DURATION_MAX),
            ("shutdown_max", &self.shutdown_max, A_DAY, self.shutdown_max <= DURATION_MAX),
        ];
        check(rules)
    }
}

impl Checkable for EndpointConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        Self::check(self)
    }
}

/// A field's name, value and range, and whether the value is in the range.
pub(crate) type Rule<'a> = (&'static str, &'a dyn Debug, &'static str, bool);

/// Reports the first rule that does not hold.
pub(crate) fn check(rules: &[Rule<'_>]) -> Result<(), InvalidConfig> {
    for &(field, value, allowed, holds) in rules {
        InvalidConfig::require(holds, field, value, allowed)?;
    }
    Ok(())
}

/// Keeps deadline arithmetic from overflowing.
const DURATION_MAX: Duration = Duration::from_secs(24 * 60 * 60);
const A_DAY: &str = "at most a day";
