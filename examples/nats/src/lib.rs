//! The nats example.
