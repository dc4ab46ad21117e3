//! Decides the name and the form of each field in JSON.

use prost::encoding::WireType;
use prost_reflect::{DescriptorPool, EnumDescriptor, FieldDescriptor, MessageDescriptor};
use std::collections::HashMap;
use std::sync::{LazyLock, OnceLock};

/// The names of `bytes` fields that hold an application's data. A message has at most one of them.
const CONTENT_FIELDS: [&str; 3] = ["payload", "value", "key"];
/// Messages that are printed without default values, because most of their fields are rare.
const SPARSE_MESSAGES: [&str; 3] = ["synod.v1.Entry", "synod.v1.NewEntry", "synod.v1.Failure"];

/// The descriptors of `synod.v1` and `synod.admin.v1`, without comments.
pub fn descriptors() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
        let encoded: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/bare.binpb"));
        DescriptorPool::decode(encoded).expect("the build has checked the descriptors")
    });
    &POOL
}

/// The JSON form of a message type.
#[derive(Debug)]
pub struct Shape {
    /// The message type.
    pub descriptor: MessageDescriptor,
    /// Its fields, in the order of their numbers.
    pub fields: Vec<Field>,
}

/// The JSON form of a field.
#[derive(Debug)]
pub struct Field {
    /// The field in the proto.
    pub descriptor: FieldDescriptor,
    /// Its name in JSON.
    pub name: String,
    /// The form of its values.
    pub kind: Kind,
    /// How many values it has.
    pub cardinality: Cardinality,
    /// Whether it is printed also when it has its default value.
    pub prints_default: bool,
    pub(super) number: u32,
}

/// How many values a field has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cardinality {
    /// At most one.
    Single,
    /// An array.
    List,
    /// An object with arbitrary names.
    Map,
}

/// The JSON form of a value.
#[derive(Debug)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// An integer from 0 to this maximum.
    Unsigned(u64),
    /// Any number.
    Double,
    /// 64 bits in hexadecimal, because JavaScript would round a number.
    Id(WireType),
    /// A string.
    Text,
    /// Bytes in the field `text`, or else in the field `base64`.
    Content,
    /// Bytes in hexadecimal.
    Hex,
    /// 16 bytes as a UUID.
    Uuid,
    /// One of these names, each with its number.
    Enum(Vec<(u64, String)>),
    /// A number of milliseconds.
    Duration,
    /// An RFC 3339 time.
    Timestamp,
    /// An object.
    Message(&'static Shape),
}

impl Shape {
    /// The shape of a generated message.
    pub fn of<M: prost::Name>() -> &'static Shape {
        Shape::named(&M::full_name())
    }

    /// The shape of a message by its full name. No message contains itself, which bounds every recursion over shapes.
    ///
    /// # Panics
    /// If [`descriptors`] has no such message.
    pub fn named(name: &str) -> &'static Shape {
        static SHAPES: LazyLock<HashMap<String, (MessageDescriptor, OnceLock<Shape>)>> =
            LazyLock::new(|| {
                let messages = descriptors().all_messages();
                messages.map(|message| (message.full_name().to_owned(), (message, OnceLock::new()))).collect()
            });
        let (message, shape) = &SHAPES[name];
        shape.get_or_init(|| Shape {
            descriptor: message.clone(),
            fields: message.fields().map(Field::new).collect(),
        })
    }

    /// The field with this name in JSON.
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| field.names().any(|known| known == name))
    }
}

impl Field {
    fn new(descriptor: FieldDescriptor) -> Field {
        let (cardinality, kind) = match descriptor.kind().as_message() {
            Some(pair) if descriptor.is_map() => (Cardinality::Map, Kind::of(&pair.map_entry_value_field())),
            _ if descriptor.is_list() => (Cardinality::List, Kind::of(&descriptor)),
            _ => (Cardinality::Single, Kind::of(&descriptor)),
        };
        let name = match kind {
            Kind::Content => "text".to_owned(),
            Kind::Duration => format!("{}_ms", descriptor.name()),
            _ => descriptor.name().to_owned(),
        };
        let prints_default = match (&kind, cardinality) {
            _ if descriptor.supports_presence() => false,
            (Kind::Content, _) => true,
            (Kind::Enum(_) | Kind::Hex | Kind::Uuid, Cardinality::Single) => false,
            _ => !SPARSE_MESSAGES.contains(&descriptor.parent_message().full_name()),
        };
        Field { number: descriptor.number(), descriptor, name, kind, cardinality, prints_default }
    }

    /// Its name, and `base64` for content.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.name.as_str()).chain(matches!(self.kind, Kind::Content).then_some("base64"))
    }
}

impl Kind {
    fn of(field: &FieldDescriptor) -> Kind {
        use prost_reflect::Kind as Proto;
        match field.kind() {
            Proto::Bool => Kind::Bool,
            Proto::Uint32 => Kind::Unsigned(u32::MAX.into()),
            Proto::Uint64 if field.name() == "session" => Kind::Id(WireType::Varint),
            Proto::Uint64 => Kind::Unsigned(u64::MAX),
            Proto::Double => Kind::Double,
            Proto::Fixed64 => Kind::Id(WireType::SixtyFourBit),
            Proto::String => Kind::Text,
            Proto::Bytes if CONTENT_FIELDS.contains(&field.name()) => Kind::Content,
            Proto::Bytes if field.name().ends_with("cluster_id") => Kind::Uuid,
            Proto::Bytes => Kind::Hex,
            Proto::Enum(values) => Kind::Enum(value_names(&values)),
            Proto::Message(message) => match message.full_name() {
                "google.protobuf.Duration" => Kind::Duration,
                "google.protobuf.Timestamp" => Kind::Timestamp,
                name => Kind::Message(Shape::named(name)),
            },
            // A test builds the shape of every message.
            other => panic!("{} has the type {other:?}, which needs a JSON form", field.full_name()),
        }
    }
}

fn value_names(values: &EnumDescriptor) -> Vec<(u64, String)> {
    let unspecified = values.default_value();
    let prefix = unspecified.name().trim_end_matches("UNSPECIFIED");
    let mut names = Vec::new();
    for value in values.values().filter(|value| value.number() > 0) {
        let name = value.name().strip_prefix(prefix).unwrap_or(value.name());
        // The words of a failure are spelled as in `google.rpc.ErrorInfo`.
        let name = if values.parent_file().name() == "synod/v1/errors.proto" {
            name.to_owned()
        } else {
            name.to_lowercase()
        };
        names.push((value.number().unsigned_abs().into(), name));
    }
    names
}
