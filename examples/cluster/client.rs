//! A Redis client connection without retries, so that each request's outcome is visible.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_core::Outcome;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, ErrorKind, RedisError, RedisResult};

/// Connects, using RESP3 if `resp3` is set.
///
/// # Errors
///
/// Fails if nothing listens there, or if the greeting times out.
pub async fn connect(address: SocketAddr, resp3: bool) -> RedisResult<MultiplexedConnection> {
    let protocol = if resp3 { "?protocol=resp3" } else { "" };
    let client = Client::open(format!("redis://{address}/{protocol}"))?;
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(CONNECT_TIMEOUT))
        .set_response_timeout(Some(RESPONSE_TIMEOUT));
    client.get_multiplexed_async_connection_with_config(&config).await
}

/// The outcome of a failed write. An error reply gives it by its code, and any other failure leaves it
/// unknown.
pub fn outcome(error: &RedisError) -> Outcome {
    match error.kind() {
        ErrorKind::Server(_) | ErrorKind::Extension if error.code() != Some("UNKNOWN") => Outcome::NotDone,
        _ => Outcome::Unknown,
    }
}

/// Whether the connection is unusable: the server did not respond, as opposed to responding with an error.
pub fn is_broken(error: &RedisError) -> bool {
    !matches!(error.kind(), ErrorKind::Server(_) | ErrorKind::Extension)
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than a node's proposal timeout, so that the node reports the outcome.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(line: &str) -> RedisError {
        let value = redis::parse_redis_value(format!("-{line}\r\n").as_bytes()).unwrap();
        value.extract_error().unwrap_err()
    }

    #[test]
    fn error_replies_give_the_outcome() {
        assert_eq!(outcome(&reply("UNKNOWN the write may have been applied")), Outcome::Unknown);
        for text in ["TRYAGAIN not applied", "CLUSTERDOWN not applied", "ERR syntax error", "OOM no"] {
            assert_eq!(outcome(&reply(text)), Outcome::NotDone, "{text}");
            assert!(!is_broken(&reply(text)));
        }
    }

    #[test]
    fn a_lost_connection_leaves_the_outcome_unknown() {
        let lost = RedisError::from(std::io::Error::from(std::io::ErrorKind::ConnectionReset));
        assert_eq!(outcome(&lost), Outcome::Unknown);
        assert!(is_broken(&lost));
    }
}
