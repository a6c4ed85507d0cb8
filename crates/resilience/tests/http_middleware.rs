//! The `http` feature, used through axum and hyper.
