//! Enums whose variants state their stored numbers, so that one can be deleted. The bytes are those
//! of a derived enum with its variants at these positions.

use std::marker::PhantomData;

use serde::de::{Deserialize, Deserializer, Error as _, SeqAccess, Visitor};

/// An enum that is stored as a number and a value.
pub(crate) trait Numbered: Sized {
    fn number(&self) -> u32;

    /// Reads the value that follows a number. None: no variant has it, and nothing was read.
    fn read<'de, A: SeqAccess<'de>>(number: u32, rest: &mut A) -> Result<Option<Self>, A::Error>;
}

/// Declares an enum with variants of the form `Name = 1` or `Name(Value) = 2`.
macro_rules! numbered_enum {
    ($(#[$meta:meta])* $visibility:vis enum $name:ident {
        $($(#[$doc:meta])* $variant:ident $(($value:ty))? = $number:literal,)*
    }) => {
        $(#[$meta])*
        $visibility enum $name {
            $($(#[$doc])* $variant $(($value))?,)*
        }

        impl $crate::numbered::Numbered for $name {
            fn number(&self) -> u32 {
                match self {
                    $(Self::$variant { .. } => $number,)*
                }
            }

            #[deny(unreachable_patterns, reason = "two variants have one number")]
            fn read<'de, A: serde::de::SeqAccess<'de>>(
                number: u32,
                rest: &mut A,
            ) -> Result<Option<Self>, A::Error> {
                Ok(Some(match number {
                    $($number => Self::$variant $(($crate::numbered::next::<$value, A>(rest)?))?,)*
                    _ => return Ok(None),
                }))
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
                let number = $crate::numbered::Numbered::number(self);
                $($(if let Self::$variant(value) = self {
                    return <(u32, &$value) as serde::Serialize>::serialize(&(number, value), out);
                })?)*
                serde::Serialize::serialize(&(number, ()), out)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                $crate::numbered::deserialize(input)
            }
        }
    };
}
pub(crate) use numbered_enum;

pub(crate) fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(
    rest: &mut A,
) -> Result<T, A::Error> {
    let value = rest.next_element()?;
    value.ok_or_else(|| A::Error::custom("a variant is cut off"))
}

pub(crate) fn deserialize<'de, T: Numbered, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
    input.deserialize_tuple(2, Reader(PhantomData))
}

struct Reader<T>(PhantomData<T>);

impl<'de, T: Numbered> Visitor<'de> for Reader<T> {
    type Value = T;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the number of a variant, and its value")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut rest: A) -> Result<T, A::Error> {
        let number: u32 = next(&mut rest)?;
        let variant = T::read(number, &mut rest)?;
        variant.ok_or_else(|| A::Error::custom(format!("no variant has the number {number}")))
    }
}
