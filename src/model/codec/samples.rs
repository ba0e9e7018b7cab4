//! Round-trip tests of all serialized types, with samples generated from each type's `Deserialize` impl so that no
//! field or variant is missed.
//!
//! [`every_value_comes_back`] deserializes the type from a `Maker`, which supplies every variant of every enum in
//! turn, with optional parts empty, full and mixed. This catches `skip_serializing_if`, `flatten` and `untagged`, which
//! break in bincode because it has no field names.

use super::{decode, encode};
use crate::FormatLevel;
use serde::de::value::U32Deserializer;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer,
    MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::{Serialize, forward_to_deserialize_any};
use std::collections::BTreeMap;

/// What each release wrote of each type: a line is the type's name and a sample in hexadecimal digits.
const RELEASED: [(&str, &str); 6] = [
    (
        "0.1.0",
        include_str!("../../../tests/released/fbae89b.samples"),
    ),
    (
        "0.2.0",
        include_str!("../../../tests/released/5d270ed.samples"),
    ),
    (
        "0.3.0",
        include_str!("../../../tests/released/56b40a3.samples"),
    ),
    (
        "0.4.0",
        include_str!("../../../tests/released/017b93f.samples"),
    ),
    (
        "0.5.0",
        include_str!("../../../tests/released/2bb0d52.samples"),
    ),
    (
        "0.6.0",
        include_str!("../../../tests/released/495fd1a.samples"),
    ),
];
/// The depth from which optional parts stay empty, since some types are recursive.
const DEEP: usize = 24;
/// Far more values than any type needs for all of its variants.
const MAX_VALUES: usize = 200_000;
/// Candidate strings, for free-form fields and for parsed ones.
const TEXTS: [&str; 4] = [
    "",
    "a",
    "00000000-0000-0000-0000-000000000007",
    "10.0.0.1:8300",
];

/// Checks that each value of `T` reads back as it was written, and that what the releases wrote is
/// still read as the same.
///
/// The samples that this prints become the golden values of the next release.
pub fn every_value_comes_back<T: Serialize + DeserializeOwned>(name: &'static str) {
    for value in samples::<T>(name) {
        let without_fields = encode(1, &value);
        let with_fields = encode(FormatLevel::OPTIONAL_FIELDS.version(), &value);
        let has_two_layouts = with_fields[1..] != without_fields[1..];

        for bytes in [Some(without_fields), has_two_layouts.then_some(with_fields)]
            .iter()
            .flatten()
        {
            let sample = hex(bytes);
            println!("sample {name}: {sample}");
            assert_reads_back::<T>(name, &sample, "it does not read what it wrote");
        }
    }

    for (release, lines) in RELEASED {
        let samples = lines
            .lines()
            .filter_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        for sample in samples {
            assert_reads_back::<T>(
                name,
                sample,
                &format!("it does not read what {release} wrote"),
            );
        }
    }
}

/// Decodes `sample`, and encodes it again in the same version.
fn assert_reads_back<T: Serialize + DeserializeOwned>(
    name: &'static str,
    sample: &str,
    failure: &str,
) {
    let bytes = unhex(sample);
    let version = bytes[0];

    let value: T = match decode(name, version, &bytes) {
        Ok(value) => value,
        Err(error) => panic!("{failure}: {error}: {sample}"),
    };
    assert_eq!(hex(&encode(version, &value)), sample, "{name}: {failure}");
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(digits: &str) -> Vec<u8> {
    digits
        .as_bytes()
        .chunks(2)
        .map(|pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect()
}

/// Values of `T` in which every variant of every enum inside occurs, each with its optional parts empty, full and
/// mixed.
fn samples<T: DeserializeOwned>(name: &str) -> Vec<T> {
    let mut found = Vec::new();
    for filling in [Filling::Empty, Filling::Full, Filling::Mixed] {
        let mut maker = Maker {
            filling,
            ..Maker::default()
        };
        for value in 0.. {
            assert!(value < MAX_VALUES, "{name}: no end of new variants");
            let (made, news) = maker.value::<T>(name);
            if news || value == 0 {
                found.push(made);
            }
            if maker.visits.values().flatten().all(|visits| *visits > 0) {
                break;
            }
        }
    }
    found
}

/// How optional and repeated parts are filled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Filling {
    /// None at all.
    #[default]
    Empty,
    /// Options and lists hold one value each.
    Full,
    /// Options and lists are empty and filled by turns.
    Mixed,
}

/// A deserializer that generates sample values.
#[derive(Debug, Default)]
struct Maker {
    filling: Filling,
    /// How often each variant of an enum was chosen.
    visits: BTreeMap<(&'static str, &'static [&'static str]), Vec<u32>>,
    /// The variants chosen for this value, replayed when a string is rejected and the value restarts.
    chosen: Vec<usize>,
    /// Which of the possible values each leaf has.
    tries: Vec<usize>,
    enums: usize,
    leaves: usize,
    options: usize,
    depth: usize,
    values: usize,
    news: bool,
    /// Whether an empty enum was requested, which makes the enclosing value uninhabited.
    impossible: bool,
}

type Made<T> = Result<T, serde::de::value::Error>;

impl Maker {
    /// The next value, and whether a variant occurs in it for the first time.
    fn value<T: DeserializeOwned>(&mut self, name: &str) -> (T, bool) {
        (self.chosen, self.tries, self.news) = (Vec::new(), Vec::new(), false);
        self.values += 1;
        loop {
            (self.enums, self.leaves, self.options, self.depth) = (0, 0, 0, 0);
            let error = match T::deserialize(&mut *self) {
                Ok(value) => return (value, self.news),
                Err(error) => error,
            };
            if std::mem::take(&mut self.impossible) {
                // The variant that led there has been counted, so that another one is next.
                self.chosen.pop();
                continue;
            }
            // A type rejects a leaf right after reading it.
            let last = self
                .leaves
                .checked_sub(1)
                .unwrap_or_else(|| panic!("{name}: {error}"));
            self.tries[last] += 1;
            assert!(
                self.tries[last] < TEXTS.len(),
                "{name}: a field takes none of the values at hand: {error}"
            );
        }
    }

    fn leaf(&mut self) -> usize {
        if self.tries.len() == self.leaves {
            self.tries.push(usize::from(self.filling != Filling::Empty));
        }
        self.leaves += 1;
        self.tries[self.leaves - 1]
    }

    fn is_filled(&mut self) -> bool {
        // A type may also reject an empty part; then fill it after all.
        let refused = self.leaf() > usize::from(self.filling != Filling::Empty);
        self.options += 1;
        let wanted = match self.filling {
            Filling::Empty => false,
            Filling::Full => true,
            // Not simply every other value: variants take turns too, and some would then never meet a full list.
            Filling::Mixed => (self.options + self.values.count_ones() as usize).is_multiple_of(2),
        };
        refused || wanted && self.depth < DEEP
    }

    /// The variant that was chosen least.
    fn variant(&mut self, name: &'static str, variants: &'static [&'static str]) -> usize {
        if self.chosen.len() == self.enums {
            let visits = self
                .visits
                .entry((name, variants))
                .or_insert_with(|| vec![0; variants.len()]);
            let least = (0..visits.len())
                .min_by_key(|variant| visits[*variant])
                .expect("there are some");
            self.news |= visits[least] == 0;
            visits[least] += 1;
            self.chosen.push(least);
        }
        self.enums += 1;
        self.chosen[self.enums - 1]
    }
}

macro_rules! leaves {
    ($($query:ident => $answer:ident($make:expr);)*) => {$(
        fn $query<V: Visitor<'de>>(self, visitor: V) -> Made<V::Value> {
            let make = $make;
            visitor.$answer(make(self.leaf()))
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Maker {
    type Error = serde::de::value::Error;

    leaves! {
        deserialize_bool => visit_bool(|leaf| leaf > 0);
        deserialize_i8 => visit_i8(|leaf| leaf as i8);
        deserialize_i16 => visit_i16(|leaf| leaf as i16);
        deserialize_i32 => visit_i32(|leaf| leaf as i32);
        deserialize_i64 => visit_i64(|leaf| leaf as i64);
        deserialize_i128 => visit_i128(|leaf| leaf as i128);
        deserialize_u8 => visit_u8(|leaf| leaf as u8);
        deserialize_u16 => visit_u16(|leaf| leaf as u16);
        deserialize_u32 => visit_u32(|leaf| leaf as u32);
        deserialize_u64 => visit_u64(|leaf| leaf as u64);
        deserialize_u128 => visit_u128(|leaf| leaf as u128);
        deserialize_f32 => visit_f32(|leaf| leaf as f32);
        deserialize_f64 => visit_f64(|leaf| leaf as f64);
        deserialize_char => visit_char(|leaf| if leaf > 0 { 'a' } else { ' ' });
        deserialize_str => visit_str(|leaf: usize| TEXTS[leaf]);
        deserialize_string => visit_str(|leaf: usize| TEXTS[leaf]);
        deserialize_bytes => visit_bytes(|leaf: usize| TEXTS[leaf].as_bytes());
        deserialize_byte_buf => visit_bytes(|leaf: usize| TEXTS[leaf].as_bytes());
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Made<V::Value> {
        panic!(
            "it asks what comes (`untagged`, `flatten`, `deserialize_any`): bincode does not know"
        )
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Made<V::Value> {
        if self.is_filled() {
            visitor.visit_some(self)
        } else {
            visitor.visit_none()
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Made<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Made<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Made<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Made<V::Value> {
        let left = usize::from(self.is_filled());
        visitor.visit_seq(SampleParts::of(self, left))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, left: usize, visitor: V) -> Made<V::Value> {
        visitor.visit_seq(SampleParts::of(self, left))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        left: usize,
        visitor: V,
    ) -> Made<V::Value> {
        visitor.visit_seq(SampleParts::of(self, left))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Made<V::Value> {
        let left = usize::from(self.is_filled());
        visitor.visit_map(SampleParts::of(self, left))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Made<V::Value> {
        visitor.visit_seq(SampleParts::of(self, fields.len()))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Made<V::Value> {
        if variants.is_empty() {
            self.impossible = true;
            return Err(Self::Error::custom("there is no such value"));
        }
        let variant = self.variant(name, variants);
        visitor.visit_enum(Chosen {
            maker: self,
            variant,
        })
    }

    forward_to_deserialize_any! { identifier ignored_any }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The remaining parts of a struct, list or map.
struct SampleParts<'a> {
    maker: &'a mut Maker,
    left: usize,
}

impl SampleParts<'_> {
    fn of(maker: &mut Maker, left: usize) -> SampleParts<'_> {
        maker.depth += 1;
        SampleParts { maker, left }
    }
}

impl Drop for SampleParts<'_> {
    fn drop(&mut self) {
        self.maker.depth -= 1;
    }
}

impl<'de> SeqAccess<'de> for SampleParts<'_> {
    type Error = serde::de::value::Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Made<Option<T::Value>> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        seed.deserialize(&mut *self.maker).map(Some)
    }
}

impl<'de> MapAccess<'de> for SampleParts<'_> {
    type Error = serde::de::value::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Made<Option<K::Value>> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Made<V::Value> {
        seed.deserialize(&mut *self.maker)
    }
}

/// A variant and where its content comes from.
struct Chosen<'a> {
    maker: &'a mut Maker,
    variant: usize,
}

impl<'de, 'a> EnumAccess<'de> for Chosen<'a> {
    type Error = serde::de::value::Error;
    type Variant = &'a mut Maker;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Made<(V::Value, &'a mut Maker)> {
        let number = u32::try_from(self.variant).map_err(serde::de::value::Error::custom)?;
        let variant: U32Deserializer<serde::de::value::Error> = number.into_deserializer();
        Ok((seed.deserialize(variant)?, self.maker))
    }
}

impl<'de> VariantAccess<'de> for &mut Maker {
    type Error = serde::de::value::Error;

    fn unit_variant(self) -> Made<()> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Made<T::Value> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, left: usize, visitor: V) -> Made<V::Value> {
        visitor.visit_seq(SampleParts::of(self, left))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Made<V::Value> {
        visitor.visit_seq(SampleParts::of(self, fields.len()))
    }
}

#[test]
#[should_panic(expected = "it does not read what it wrote")]
fn a_field_that_is_left_out_when_it_is_empty_is_found() {
    #[derive(Serialize, serde::Deserialize)]
    struct Skipping {
        #[serde(skip_serializing_if = "Option::is_none", default)]
        index: Option<u64>,
        leader: bool,
    }
    every_value_comes_back::<Skipping>("skipping");
}

#[test]
fn every_variant_occurs_with_its_parts_empty_and_full() {
    let made = samples::<Result<Option<std::net::IpAddr>, Vec<u16>>>("sample");
    let shown: Vec<String> = made.iter().map(|value| format!("{value:?}")).collect();
    for part in [
        "Ok(None)",
        "Ok(Some(1.1.1.1))",
        "Ok(Some(101:",
        "Err([])",
        "Err([1])",
    ] {
        assert!(
            shown.iter().any(|value| value.starts_with(part)),
            "{part} is missing: {shown:?}"
        );
    }
}
