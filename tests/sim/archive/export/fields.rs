//! Pins the text of an export, which is derived from the types of the state: `fields.txt` lists every field with its type.
//!
//! The list comes from a deserializer without input. Each run follows one path through the types, notes what is asked for at its
//! end, and fails. The runs together are a depth-first search, so the list also has the fields that no test's log has.

use serde::de::value::{Error, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Visitor};
use std::path::Path;
use synod_log::export::{EntryRecord, Part};

#[derive(Default)]
struct Explorer {
    /// At each struct or enum on the path, the position of the name that is taken, and the number of names.
    choices: Vec<(usize, usize)>,
    depth: usize,
    path: String,
    /// The name of the field or variant that the visitor gets next; `None` for the key of a map.
    name: Option<&'static str>,
}

impl Explorer {
    fn choose(&mut self, names: &'static [&'static str], separator: char) {
        if self.depth == self.choices.len() {
            self.choices.push((0, names.len()));
        }
        let name = names[self.choices[self.depth].0];
        self.depth += 1;
        self.path += &format!("{separator}{name}");
        self.name = Some(name);
    }

    fn end<T>(&self, kind: &str) -> Result<T, Error> {
        Err(Error::custom(format!("{}: {kind}", self.path)))
    }
}

fn list_fields<T: DeserializeOwned + std::fmt::Debug>(root: &str) -> String {
    let (mut choices, mut list) = (Vec::new(), String::new());
    loop {
        let mut explorer = Explorer { choices, path: root.to_owned(), ..Explorer::default() };
        list += &format!("{}\n", T::deserialize(&mut explorer).unwrap_err());
        choices = explorer.choices;
        while choices.pop_if(|(taken, count)| *taken + 1 == *count).is_some() {}
        let Some((taken, _)) = choices.last_mut() else { return list };
        *taken += 1;
    }
}

macro_rules! leaves {
    ($($method:ident $kind:literal),*) => {$(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
            self.end($kind)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Explorer {
    type Error = Error;

    leaves!(deserialize_any "unknown", deserialize_bool "boolean", deserialize_str "string", deserialize_string "string");
    leaves!(deserialize_u8 "u8", deserialize_u16 "u16", deserialize_u32 "u32", deserialize_u64 "u64");
    serde::forward_to_deserialize_any!(i8 i16 i32 i64 f32 f64 char bytes byte_buf unit unit_struct newtype_struct tuple_struct identifier ignored_any);

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.path += "?";
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.path += "[]";
        visitor.visit_seq(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, _: V) -> Result<V::Value, Error> {
        self.end(&format!("array of {length}"))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.path += ".*";
        visitor.visit_map(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if name == "Duration" {
            return self.end("duration");
        }
        self.choose(fields, '.');
        visitor.visit_map(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.choose(variants, '/');
        visitor.visit_enum(self)
    }
}

impl<'de> de::SeqAccess<'de> for &mut Explorer {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        seed.deserialize(&mut **self).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for &mut Explorer {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        match self.name.take() {
            Some(name) => seed.deserialize(StrDeserializer::new(name)).map(Some),
            None => seed.deserialize(AnyKey).map(Some),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut **self)
    }
}

impl<'de> de::EnumAccess<'de> for &mut Explorer {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(StrDeserializer::<Error>::new(self.name.take().unwrap()))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for &mut Explorer {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.end("name")
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_struct("", fields, visitor)
    }
}

/// A key that every map accepts: a number, or a text that is also the id of a member.
struct AnyKey;

impl<'de> Deserializer<'de> for AnyKey {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str("0000000000000001")
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(1)
    }

    serde::forward_to_deserialize_any!(
        bool i8 i16 i32 i64 u8 u16 u32 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    );
}

/// `UPDATE=1` adds new fields to the list, but removes none: every later version must read the exports of this one.
#[test]
#[ignore = "suite: simulation"]
fn the_fields_of_an_export_stay() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../archive/export/fields.txt");
    let actual = list_fields::<EntryRecord<String>>("entry") + &list_fields::<Part>("state");
    let pinned = std::fs::read_to_string(&path).unwrap();
    let lacking = |list: &str, of: &str| {
        Vec::from_iter(of.lines().filter(|line| list.lines().all(|own| own != *line)).map(str::to_owned))
    };
    let lost = lacking(&actual, &pinned);
    assert!(
        lost.is_empty(),
        "existing exports have these fields; keep their names with #[serde(rename)]: {lost:#?}"
    );
    if std::env::var_os("UPDATE").is_some() {
        return std::fs::write(path, actual).unwrap();
    }
    let added = lacking(&pinned, &actual);
    assert!(
        added.is_empty(),
        "existing exports lack these fields; give them defaults, and run with UPDATE=1: {added:#?}"
    );
}
