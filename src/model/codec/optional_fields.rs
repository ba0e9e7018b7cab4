//! Optional fields: how a struct grows without a new layout.
//!
//! bincode writes neither names nor lengths, so a struct's layout is fixed once it is released. A
//! struct that must grow therefore has one last member, declared with [`optional_fields!`]. It is
//! encoded as a list of `(tag, bytes)`, one for each field that differs from its default. A reader
//! skips the tags that it does not know.
//!
//! That list exists from format level 5 on. In data of an older version it takes no bytes at all,
//! which is the layout of the releases up to 0.3.0, and every field reads as its default. So one
//! type serves both layouts, and the writer chooses by the version byte that it passes to
//! [`encode`](super::encode).
//!
//! serde gives a `Serialize` impl no context, so the codec keeps the version in a thread-local
//! while it runs. Outside the codec the older layout applies.

use crate::FormatLevel;
use bincode::Options;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::ByteBuf;
use std::cell::Cell;

/// The state of the encoding or decoding that runs on this thread.
#[derive(Clone, Copy)]
struct CodecContext {
    has_field_lists: bool,
    /// Whether a field was set that the layout has no list for.
    has_omitted: bool,
}

thread_local! {
    static CONTEXT: Cell<CodecContext> = const { Cell::new(CodecContext { has_field_lists: false, has_omitted: false }) };
}

/// Applies the layout of one version until it is dropped.
pub(super) struct LayoutScope {
    outer: CodecContext,
}

impl LayoutScope {
    pub(super) fn enter(version: u8) -> LayoutScope {
        let has_field_lists = FormatLevel::of_version(version) >= FormatLevel::OPTIONAL_FIELDS;
        let outer = CONTEXT.replace(CodecContext {
            has_field_lists,
            has_omitted: false,
        });

        LayoutScope { outer }
    }

    /// Whether an optional field was set that this layout has no room for.
    pub(super) fn has_omitted(&self) -> bool {
        CONTEXT.get().has_omitted
    }
}

impl Drop for LayoutScope {
    fn drop(&mut self) {
        CONTEXT.set(self.outer);
    }
}

/// Whether the data that is being encoded or decoded has optional fields.
pub(crate) fn has_optional_fields() -> bool {
    CONTEXT.get().has_field_lists
}

/// The encoded fields that are set, by ascending tag.
#[derive(Default)]
pub struct TaggedFields(Vec<(u16, ByteBuf)>);

impl TaggedFields {
    /// Adds a field, unless it has its default value.
    pub fn put<T: Serialize + Default + PartialEq>(&mut self, tag: u16, value: &T) {
        assert!(
            self.0.last().is_none_or(|(last, _)| *last < tag),
            "tags ascend"
        );
        if *value == T::default() {
            return;
        }

        let bytes = bincode::DefaultOptions::new()
            .serialize(value)
            .expect("our own types serialize");
        self.0.push((tag, ByteBuf::from(bytes)));
    }

    /// The field with this tag, or its default value.
    pub fn field<T, E>(&self, tag: u16) -> Result<T, E>
    where
        T: DeserializeOwned + Default,
        E: serde::de::Error,
    {
        let Some((_, bytes)) = self.0.iter().find(|(found, _)| *found == tag) else {
            return Ok(T::default());
        };

        let options = bincode::DefaultOptions::new().with_limit(bytes.len() as u64);
        options
            .deserialize(bytes)
            .map_err(|error| E::custom(format_args!("optional field {tag}: {error}")))
    }
}

impl Serialize for TaggedFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if has_optional_fields() {
            return self.0.serialize(serializer);
        }

        if !self.0.is_empty() {
            CONTEXT.set(CodecContext {
                has_field_lists: false,
                has_omitted: true,
            });
        }
        serializer.serialize_unit()
    }
}

impl<'de> Deserialize<'de> for TaggedFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !has_optional_fields() {
            <()>::deserialize(deserializer)?;
            return Ok(TaggedFields::default());
        }

        let fields: Vec<(u16, ByteBuf)> = Vec::deserialize(deserializer)?;
        if !fields.is_sorted_by(|(earlier, _), (later, _)| earlier < later) {
            return Err(D::Error::custom("optional fields are out of order"));
        }
        Ok(TaggedFields(fields))
    }
}

/// Declares a struct of optional fields, each as `TAG => name: Type`.
///
/// Tags ascend. A released tag keeps its type for good, and is never used again.
#[macro_export]
macro_rules! optional_fields {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$field_attribute:meta])* $tag:literal => $field_visibility:vis $field:ident: $type:ty,)*
        }
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        $visibility struct $name {
            $($(#[$field_attribute])* $field_visibility $field: $type,)*
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut fields = $crate::codec::TaggedFields::default();
                $(fields.put($tag, &self.$field);)*
                serde::Serialize::serialize(&fields, serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let fields: $crate::codec::TaggedFields = serde::Deserialize::deserialize(deserializer)?;
                Ok($name { $($field: fields.field::<_, D::Error>($tag)?,)* })
            }
        }
    };
}
pub use optional_fields;

#[cfg(test)]
mod tests {
    use crate::FormatLevel;
    use crate::codec::{CodecError, decode, encode, encode_compact_whole_into};
    use serde::de::DeserializeOwned;

    optional_fields! {
        struct Earlier {
            1 => owner: String,
        }
    }

    optional_fields! {
        struct Later {
            1 => owner: String,
            2 => weights: Vec<u32>,
        }
    }

    const LEVEL_5: u8 = FormatLevel::OPTIONAL_FIELDS.version();

    fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
        let what = "row";
        decode(what, LEVEL_5, bytes)
    }

    fn later() -> Later {
        Later {
            owner: "ops".to_owned(),
            weights: vec![1, 300],
        }
    }

    #[test]
    fn a_reader_skips_newer_fields_and_defaults_missing_ones() {
        let earlier = Earlier {
            owner: "ops".to_owned(),
        };

        let bytes = encode(LEVEL_5, &(later(), 7u8));
        assert_eq!(read(&bytes), Ok((later(), 7u8)));
        assert_eq!(read(&bytes), Ok((earlier.clone(), 7u8)));

        let bytes = encode(LEVEL_5, &(earlier, 7u8));
        assert_eq!(
            read(&bytes),
            Ok((
                Later {
                    weights: Vec::new(),
                    ..later()
                },
                7u8
            ))
        );
    }

    #[test]
    fn below_level_5_the_fields_take_no_bytes() {
        let level_4 = LEVEL_5 - 1;
        let bytes = encode(level_4, &(later(), 7u8));

        assert_eq!(bytes, [level_4, 7]);
        assert_eq!(read(&bytes), Ok((Later::default(), 7u8)));
    }

    #[test]
    fn the_version_rises_only_for_a_field_that_is_set() {
        let whole = |value: &Later| {
            let mut out = vec![0xff];
            encode_compact_whole_into(&mut out, 1, value);
            out
        };

        assert_eq!(whole(&Later::default()), [0xff, 1]);
        assert_eq!(whole(&later())[..2], [0xff, LEVEL_5]);
    }

    #[test]
    fn repeated_and_malformed_fields_are_refused() {
        let field = |tag: u16, bytes: &[u8]| (tag, bytes.to_vec());
        let error = |fields: &[(u16, Vec<u8>)]| {
            read::<Later>(&encode(LEVEL_5, fields))
                .unwrap_err()
                .to_string()
        };

        assert!(error(&[field(1, &[0]), field(1, &[0])]).contains("out of order"));
        assert!(error(&[field(2, &[200])]).contains("optional field 2"));
    }
}
