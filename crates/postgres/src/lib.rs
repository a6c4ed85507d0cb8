#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod handle {
    //! Monitoring and stopping a [`Postgres`](crate::Postgres), with the traits that all quorate crates
    //! share.

    #[doc(no_inline)]
    pub use quorate_messaging::handle::{
        Checkable, Events, Handle, HasOutcome, InvalidConfig, Lagged, Outcome, Stop, Unhealthy, Watch,
    };

    pub use crate::background::{Event, Status};
}
pub mod manual {
    //! How to run it, and how it works.

    #[doc = include_str!("../docs/design.md")]
    pub mod design {}

    #[doc = include_str!("../docs/operations.md")]
    pub mod operations {}

    #[doc = include_str!("../docs/recovery.md")]
    pub mod recovery {}
}

mod background;
mod batch;
mod broker;
mod config;
mod connections;
mod database;
mod error;
mod exclusive;
mod handler_transaction;
mod inbox;
mod migrate;
mod postgres;
mod signals;
mod store;
mod view;

pub use config::Config;
pub use error::Error;
pub use inbox::Inbox;
pub use postgres::Postgres;
#[doc(no_inline)]
pub use quorate_driver::Handle;
pub use view::View;
pub use {quorate_cqrs as cqrs, quorate_messaging as messaging, sqlx};
