//! Names, and subjects in the NATS grammar.

use crate::error::{Error, Result, ensure};

/// Checks the name of a topic, group or namespace.
pub(crate) fn check_name(field: &'static str, name: &str) -> Result<()> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    ensure((1..=64).contains(&name.len()) && name.bytes().all(allowed), field, || {
        format!("{name:?} is not {NAME_RULE}")
    })
}

pub(crate) const NAME_RULE: &str = "1 to 64 ASCII letters, digits, `-` and `_`";

pub(crate) fn check_subject(subject: &str) -> Result<()> {
    check(subject, |token, _| token.contains(WILDCARDS).then_some("only filters may contain `*` or `>`"))
}

pub(crate) fn check_filter(filter: &str) -> Result<()> {
    check(filter, |token, last| match token {
        ">" if !last => Some("`>` must be the last token"),
        "*" | ">" => None,
        _ => token.contains(WILDCARDS).then_some("a wildcard must be a whole token"),
    })
}

/// Whether a valid filter selects a valid subject.
pub(crate) fn matches(filter: &str, subject: &str) -> bool {
    let mut tokens = subject.split('.');
    for wanted in filter.split('.') {
        match tokens.next() {
            Some(_) if wanted == ">" => return true,
            Some(token) if wanted == "*" || wanted == token => {}
            _ => return false,
        }
    }
    tokens.next().is_none()
}

fn check(subject: &str, wildcard_fault: impl Fn(&str, bool) -> Option<&'static str>) -> Result<()> {
    let count = subject.split('.').count();
    let fault = if subject.len() > 255 || count > 16 {
        Some("it exceeds 255 bytes or 16 tokens")
    } else if subject.contains(|c: char| c.is_whitespace() || c.is_control()) {
        Some("it contains whitespace or a control character")
    } else {
        subject.split('.').enumerate().find_map(|(index, token)| match token {
            "" => Some("a token is empty"),
            _ => wildcard_fault(token, index + 1 == count),
        })
    };
    fault.map_or(Ok(()), |reason| Err(Error::BadSubject { subject: subject.to_owned(), reason }))
}

const WILDCARDS: [char; 2] = ['*', '>'];
