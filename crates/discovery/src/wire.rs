//! The binary format of registry messages, log entries and snapshots, and of gossip metadata.
//!
//! Each starts with a version byte. Integers are little-endian; strings and lists follow a `u32` count.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::wire::Error;

use crate::provider::Lease;
use crate::{Health, Instance};

pub(crate) type Reader<'a> = quorate_core::wire::Reader<&'a [u8]>;

pub(crate) trait Wire: Sized {
    fn write(&self, out: &mut Vec<u8>);
    fn read(reader: &mut Reader<'_>) -> Result<Self, Error>;
}

pub(crate) fn encode(value: &impl Wire) -> Vec<u8> {
    let mut out = vec![VERSION];
    value.write(&mut out);
    out
}

pub(crate) fn decode<T: Wire>(bytes: &[u8]) -> Result<T, String> {
    match bytes {
        [VERSION, rest @ ..] => {
            let mut reader = Reader::new(rest);
            T::read(&mut reader)
                .and_then(|value| reader.finish().map(|()| value))
                .map_err(|error| error.to_string())
        }
        [other, ..] => Err(format!("discovery format version {other} is unknown; this node reads {VERSION}")),
        [] => Err(Error::Short.to_string()),
    }
}

impl Wire for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.to_le_bytes());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        reader.u64()
    }
}

impl Wire for String {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend((self.len() as u32).to_le_bytes());
        out.extend(self.as_bytes());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let length = reader.count(1)?;
        Self::from_utf8(reader.bytes(length)?.to_vec()).map_err(|_| Error::Field("text"))
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        Ok((A::read(reader)?, B::read(reader)?))
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend((self.len() as u32).to_le_bytes());
        self.iter().for_each(|item| item.write(out));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        reader.list(T::read)
    }
}

impl Wire for Instance {
    fn write(&self, out: &mut Vec<u8>) {
        self.id.write(out);
        self.address.write(out);
        out.push(match self.health {
            Health::Healthy => 0,
            Health::Draining => 1,
            Health::Unhealthy => 2,
        });
        out.extend(self.weight.to_le_bytes());
        out.extend(self.priority.to_le_bytes());
        self.zone.clone().unwrap_or_default().write(out);
        Vec::from_iter(self.metadata.clone()).write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        Ok(Self {
            id: Wire::read(reader)?,
            address: Wire::read(reader)?,
            health: match reader.u8()? {
                0 => Health::Healthy,
                1 => Health::Draining,
                2 => Health::Unhealthy,
                _ => return Err(Error::Field("health")),
            },
            weight: reader.u32()?,
            priority: reader.u16()?,
            zone: Some(String::read(reader)?).filter(|zone| !zone.is_empty()),
            metadata: reader.list::<_, BTreeMap<_, _>>(<(String, String)>::read)?,
        })
    }
}

impl Wire for Lease {
    fn write(&self, out: &mut Vec<u8>) {
        self.token.write(out);
        self.service.write(out);
        self.instance.write(out);
        out.extend((self.ttl.as_millis() as u32).to_le_bytes());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        Ok(Self {
            token: reader.u64()?,
            service: Wire::read(reader)?,
            instance: Wire::read(reader)?,
            ttl: Duration::from_millis(reader.u32()?.into()),
        })
    }
}

const VERSION: u8 = 1;
