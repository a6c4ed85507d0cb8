//! Declares a binary layout once, for both its encoder and its decoder.
//!
//! Formats differ in how they encode integers and lengths, so each format has its own trait. The caller of
//! these macros must have that trait in scope as `Wire`, and its alias of [`Reader`](crate::wire::Reader) as
//! `Reader`:
//!
//! ```text
//! trait Wire: Sized {
//!     fn write(&self, out: &mut Vec<u8>);
//!     fn read(reader: &mut Reader) -> Result<Self, quorate_core::wire::Error>;
//! }
//! ```

/// Encodes a struct as its fields in the listed order: `wire_struct!(Lease { id, ttl })`.
#[doc(hidden)]
#[macro_export]
macro_rules! wire_struct {
    ($name:ident { $($field:ident),* }) => {
        impl Wire for $name {
            fn write(&self, out: &mut Vec<u8>) {
                let Self { $($field),* } = self;
                $($field.write(out);)*
            }

            fn read(reader: &mut Reader) -> Result<Self, $crate::wire::Error> {
                Ok(Self { $($field: Wire::read(reader)?),* })
            }
        }
    };
}

/// Encodes an enum as a tag byte, then the variant's fields in the listed order. An unknown tag is an error
/// that names the enum.
///
/// ```text
/// wire_enum!(Request {
///     0 => Ping,
///     1 => Put(lease),
///     2 => List { service, known },
/// });
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! wire_enum {
    ($name:ident { $($tag:literal => $variant:ident $({ $($field:ident),* })? $(($inner:ident))?,)* }) => {
        impl Wire for $name {
            fn write(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant $({ $($field),* })? $(($inner))? => {
                        out.push($tag);
                        $($($field.write(out);)*)?
                        $($inner.write(out);)?
                    })*
                }
            }

            fn read(reader: &mut Reader) -> Result<Self, $crate::wire::Error> {
                Ok(match reader.u8()? {
                    $($tag => {
                        $($(let $field = Wire::read(reader)?;)*)?
                        $(let $inner = Wire::read(reader)?;)?
                        Self::$variant $({ $($field),* })? $(($inner))?
                    })*
                    _ => return Err($crate::wire::Error::Field(stringify!($name))),
                })
            }
        }
    };
}
