//! A macro that spares each bug the hooks' signatures.

/// Implements only the hooks that a bug overrides: `hooks! { Broken: send(self, end, to, message) { .. } }`.
macro_rules! hooks {
    ($broken:ident: $($hooks:tt)*) => { hooks! { @ $broken [] $($hooks)* } };
    (@ $broken:ident [$($done:tt)*]) => {
        #[async_trait::async_trait]
        impl $crate::support::broken::Hooks for $broken { $($done)* }
    };
    (@ $broken:ident [$($done:tt)*] local($me:ident, $end:pat_param) $body:block $($rest:tt)*) => {
        hooks! { @ $broken [$($done)*
            fn local<'a>(&'a $me, $end: &'a $crate::support::broken::End) -> &'a quorate_transport::NodeIdentity $body
        ] $($rest)* }
    };
    (@ $broken:ident [$($done:tt)*] send($me:ident, $end:pat_param, $to:pat_param, $message:pat_param) $body:block $($rest:tt)*) => {
        hooks! { @ $broken [$($done)*
            fn send(
                &$me,
                $end: &$crate::support::broken::End,
                $to: quorate_core::NodeId,
                $message: quorate_transport::Message,
            ) -> Result<(), quorate_transport::SendError> $body
        ] $($rest)* }
    };
    (@ $broken:ident [$($done:tt)*] call($me:ident, $end:pat_param, $to:pat_param, $message:pat_param) $body:block $($rest:tt)*) => {
        hooks! { @ $broken [$($done)*
            async fn call(
                &$me,
                $end: &$crate::support::broken::End,
                $to: quorate_core::NodeId,
                $message: quorate_transport::Message,
            ) -> Result<bytes::Bytes, quorate_transport::CallError> $body
        ] $($rest)* }
    };
    (@ $broken:ident [$($done:tt)*] register($me:ident, $end:pat_param, $protocol:pat_param, $handler:pat_param) $body:block $($rest:tt)*) => {
        hooks! { @ $broken [$($done)*
            fn register(
                &$me,
                $end: &$crate::support::broken::End,
                $protocol: quorate_transport::ProtocolId,
                $handler: std::sync::Arc<dyn quorate_transport::Handler>,
            ) -> Result<quorate_transport::Registration, quorate_transport::error::RegisterError> $body
        ] $($rest)* }
    };
    (@ $broken:ident [$($done:tt)*] receive($me:ident, $end:pat_param, $handler:pat_param, $from:pat_param, $message:pat_param) $body:block $($rest:tt)*) => {
        hooks! { @ $broken [$($done)*
            fn receive(
                &$me,
                $end: &$crate::support::broken::End,
                $handler: &std::sync::Arc<dyn quorate_transport::Handler>,
                $from: quorate_transport::NodeIdentity,
                $message: quorate_transport::Incoming,
            ) $body
        ] $($rest)* }
    };
    (@ $broken:ident [$($done:tt)*] answer($me:ident, $end:pat_param, $handler:pat_param, $from:pat_param, $call:pat_param) $body:block $($rest:tt)*) => {
        hooks! { @ $broken [$($done)*
            async fn answer(
                &$me,
                $end: &$crate::support::broken::End,
                $handler: &std::sync::Arc<dyn quorate_transport::Handler>,
                $from: quorate_transport::NodeIdentity,
                $call: quorate_transport::Incoming,
            ) -> Result<quorate_transport::Body, quorate_transport::Status> $body
        ] $($rest)* }
    };
    (@ $broken:ident [$($done:tt)*] events($me:ident, $end:pat_param) $body:block $($rest:tt)*) => {
        hooks! { @ $broken [$($done)*
            fn events(&$me, $end: &$crate::support::broken::End) -> quorate_transport::PeerEvents $body
        ] $($rest)* }
    };
    (@ $broken:ident [$($done:tt)*] body_max($me:ident, $end:pat_param) $body:block $($rest:tt)*) => {
        hooks! { @ $broken [$($done)*
            fn body_max(&$me, $end: &$crate::support::broken::End) -> usize $body
        ] $($rest)* }
    };
}
