//! Middleware for axum, hyper and tonic (feature `http`).
