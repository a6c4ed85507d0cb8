//! Laws of bodies and statuses.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::Outcome;
use quorate_transport::{Body, Lane, Status, StatusCode};

proptest! {
    #[test]
    fn a_body_is_the_concatenation_of_its_chunks(chunks in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..50), 0..8)) {
        let all: Vec<u8> = chunks.concat();
        let mut body = Body::new();
        for chunk in &chunks {
            body.push(Bytes::from(chunk.clone()));
        }
        prop_assert_eq!(body.len(), all.len());
        prop_assert_eq!(body.is_empty(), all.is_empty());
        prop_assert!(body.chunks().all(|chunk| !chunk.is_empty()));
        prop_assert_eq!(&body.to_bytes()[..], &all[..]);
        prop_assert_eq!(&body, &Body::from(all.clone()));
        prop_assert_eq!(&body.into_bytes()[..], &all[..]);
    }

    #[test]
    fn a_status_text_is_truncated_at_a_character_boundary(text in "\\PC{0,1200}") {
        let status = Status::new(StatusCode::Failed, text.clone());
        prop_assert!(status.text().len() <= Status::TEXT_MAX);
        prop_assert!(text.starts_with(status.text()));
        prop_assert!(text.len() > Status::TEXT_MAX || status.text() == text);
        prop_assert!(status.text().len() + 4 > text.len().min(Status::TEXT_MAX));
    }
}

#[test]
fn only_errors_without_effect_report_not_done() {
    let outcome = |code| Status::new(code, "").outcome();
    assert_eq!(outcome(StatusCode::Failed), Outcome::Unknown);
    for code in [StatusCode::Rejected, StatusCode::Overloaded, StatusCode::Unsupported] {
        assert_eq!(outcome(code), Outcome::NotDone);
        assert_eq!(StatusCode::from_wire(code as u8), code);
    }
    assert_eq!(StatusCode::from_wire(200), StatusCode::Failed);
}

#[test]
fn lanes_are_numbered_by_urgency() {
    for (index, lane) in Lane::ALL.into_iter().enumerate() {
        assert_eq!(lane.index(), index);
        assert_eq!(Lane::from_index(index), Some(lane));
    }
    assert_eq!(Lane::from_index(3), None);
}
