#![cfg_attr(any(not(doctest), feature = "self-describing"), doc = include_str!("../README.md"))]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "bincode")]
mod bincode;
mod codec;
#[cfg(any(feature = "bincode", feature = "postcard"))]
mod guard;
pub mod manual;
#[cfg(feature = "postcard")]
mod postcard;
#[cfg(feature = "self-describing")]
mod self_describing;
#[cfg(feature = "bincode")]
mod skipped;

#[cfg(feature = "bincode")]
pub use self::bincode::Bincode;
pub use self::codec::{Codec, CodecError};
#[cfg(feature = "postcard")]
pub use self::postcard::Postcard;
#[cfg(feature = "self-describing")]
pub use self::self_describing::SelfDescribing;
#[cfg(feature = "self-describing")]
#[doc(no_inline)]
pub use quorate_core::Schema;
