//! The path at which release 0.1.3 has `quorate-core`'s config macro.

/// Forwards to `quorate_core::serde_config!`.
#[doc(hidden)]
#[macro_export]
macro_rules! serde_config {
    ($($input:tt)*) => {
        $crate::internal::core_serde_config! { $($input)* }
    };
}
