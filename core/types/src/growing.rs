//! Serialised records that can gain fields in later versions (docs/design/control-plane.md#formats).
//!
//! Postcard is not self-describing, so each value is prefixed with its length. An older build skips unknown
//! trailing fields, and a newer build reads zeros for missing fields. New fields must go at the end, and
//! postcard must encode their default as zeros: 0, `false`, `None` or empty.

use alloc::sync::Arc;
use core::convert::Infallible;
use core::fmt;
use core::marker::PhantomData;
use core::ops::Deref;
use postcard::de_flavors::Flavor;
use postcard::{DeserializerError, UnexpectedEnd};
use serde::de::{DeserializeOwned, Visitor};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Maximum number of zero bytes that the deserialiser supplies for fields missing from the end of its input.
/// The limit prevents a corrupt length from causing an endless read.
const MAX_ZERO_PADDING: usize = 64;

/// A record that can gain fields in later versions. Cloning only increments a reference count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Growing<T>(Arc<T>);

impl<T: Clone> Growing<T> {
    /// Returns a mutable reference to the record, cloning it first if it is shared.
    pub fn make_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}

impl<T> From<T> for Growing<T> {
    fn from(record: T) -> Self {
        Self(Arc::new(record))
    }
}

impl<T> Deref for Growing<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Serialize> Serialize for Growing<T> {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let bytes = postcard::to_vec(&*self.0).map_err(S::Error::custom)?;
        s.serialize_bytes(&bytes)
    }
}

impl<'d, T: DeserializeOwned> Deserialize<'d> for Growing<T> {
    fn deserialize<D: Deserializer<'d>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_bytes(GrowingVisitor(PhantomData))
    }
}

struct GrowingVisitor<T>(PhantomData<T>);

impl<T: DeserializeOwned> Visitor<'_> for GrowingVisitor<T> {
    type Value = Growing<T>;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a record with its length")
    }
    fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<Self::Value, E> {
        read_grown::<T>(bytes).map(|record| Growing(Arc::new(record))).map_err(E::custom)
    }
}

/// A `#[serde(with)]` adapter that prefixes an optional field with its length, so that its type can gain
/// fields like a [`Growing`] record.
pub mod optional {
    use super::Growing;
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<T: Serialize + Clone, S: Serializer>(
        value: &Option<T>,
        s: S,
    ) -> Result<S::Ok, S::Error> {
        value.clone().map(Growing::from).serialize(s)
    }

    pub fn deserialize<'d, T, D>(d: D) -> Result<Option<T>, D::Error>
    where
        T: DeserializeOwned + Clone,
        D: Deserializer<'d>,
    {
        let value = Option::<Growing<T>>::deserialize(d)?;
        Ok(value.map(|value| T::clone(&value)))
    }
}

/// The reason why bytes are no valid encoding of a value.
pub type DecodeError = DeserializerError<UnexpectedEnd, Infallible>;

/// Deserialises a value that an older or newer build may have written.
pub fn read_grown<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let zeros_behind = ZeroPadded { left: bytes, zeros: MAX_ZERO_PADDING };
    T::deserialize(&mut postcard::Deserializer::from_flavor(zeros_behind))
}

/// Deserialiser input that is padded with zeros for the fields that the writer did not know.
struct ZeroPadded<'a> {
    left: &'a [u8],
    zeros: usize,
}

impl<'a> Flavor<'a> for ZeroPadded<'a> {
    type Remainder = ();
    type PopError = UnexpectedEnd;
    type FinalizeError = Infallible;

    fn pop(&mut self) -> Result<u8, UnexpectedEnd> {
        if let Some((first, left)) = self.left.split_first() {
            self.left = left;
            return Ok(*first);
        }
        self.zeros = self.zeros.checked_sub(1).ok_or(UnexpectedEnd)?;
        Ok(0)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left.len())
    }

    fn try_take_n(&mut self, count: usize) -> Result<&'a [u8], UnexpectedEnd> {
        let (taken, left) = self.left.split_at_checked(count).ok_or(UnexpectedEnd)?;
        self.left = left;
        Ok(taken)
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::String;
    use alloc::vec::Vec;

    #[test]
    fn old_and_new_builds_read_a_record_that_grew_inside_a_list() {
        type Earlier = Vec<Growing<(u32, String)>>;
        type Later = Vec<Growing<(u32, String, Option<u8>, Vec<u64>)>>;
        let earlier: Earlier = Vec::from(
            [(1, "a").into(), (2, "b").into()]
                .map(|g: Growing<(u32, &str)>| Growing::from((g.0.0, String::from(g.0.1)))),
        );
        let bytes = postcard::to_vec(&earlier).expect("it can be written");
        let later: Later = postcard::from_bytes(&bytes).expect("what is missing has its default");
        assert_eq!(*later[1], (2, String::from("b"), None, Vec::new()));
        let mut later = later;
        *later[0].make_mut() = (1, String::from("a"), Some(7), Vec::from([8]));
        let bytes = postcard::to_vec(&later).expect("it can be written");
        assert_eq!(postcard::from_bytes::<Earlier>(&bytes), Ok(earlier), "what is not known is left unread");
    }
    #[test]
    fn an_optional_field_inside_a_record_can_grow() {
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        struct Outer<T: Clone + Serialize + DeserializeOwned> {
            #[serde(with = "optional", bound = "")]
            field: Option<T>,
            behind: u8,
        }
        let earlier = Outer { field: Some(7u8), behind: 9 };
        let bytes = postcard::to_vec(&earlier).expect("it can be written");
        let later: Outer<(u8, u64)> = postcard::from_bytes(&bytes).expect("what is missing has its default");
        assert_eq!(later, Outer { field: Some((7, 0)), behind: 9 });
        let bytes = postcard::to_vec(&later).expect("it can be written");
        assert_eq!(postcard::from_bytes(&bytes), Ok(earlier));
        assert_eq!(postcard::to_vec(&Outer::<u8> { field: None, behind: 9 }), Ok(Vec::from([0, 9])));
    }
}
