//! CQRS and event sourcing: aggregates, event stores, projections, an outbox and an inbox.
