//! Requests for any RPC, built from the API's descriptor. Values follow from the names of fields, which the API uses
//! consistently, so a new RPC usually needs nothing here.

use bytes::Bytes;
use prost::Message;
use prost::encoding::{bytes as length_delimited, double, uint64};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet, MethodDescriptorProto};
use std::collections::BTreeMap;

/// Requests cycle through this many combinations of alternatives and optional fields.
pub(super) const VARIANTS: u64 = 8;
/// An index, sequence number or token that no log of a test reaches.
const FAR: u64 = 1 << 62;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// Large and well-formed, but about things that do not exist.
    Failing,
    /// The same few requests again and again.
    Repeated,
    /// As large as the limits allow.
    Maximal,
    /// Small, and mostly with new names and keys.
    Valid,
}

/// What a tenant has, as far as its permissions allow.
#[derive(Clone, Debug, Default)]
pub(super) struct Possessions {
    pub(super) grant: String,
    pub(super) last_index: u64,
    pub(super) position: String,
    pub(super) session: u64,
    /// Of its lock.
    pub(super) token: u64,
    /// One for each variant, so that a job which one variant extends is not acknowledged by another.
    pub(super) receipts: Vec<String>,
    /// Values of string fields, by their names, instead of the usual ones.
    pub(super) texts: BTreeMap<String, String>,
}

pub(super) struct Api {
    /// By full name.
    pub(super) messages: BTreeMap<String, DescriptorProto>,
    /// By path.
    pub(super) rpcs: BTreeMap<String, MethodDescriptorProto>,
}

impl Api {
    pub(super) fn new() -> Api {
        let mut api = Api { messages: BTreeMap::new(), rpcs: BTreeMap::new() };
        for file in FileDescriptorSet::decode(synod_proto::DESCRIPTORS).unwrap().file {
            api.add_messages(&format!(".{}", file.package()), &file.message_type);
            for service in &file.service {
                let path = |name: &str| format!("/{}.{}/{name}", file.package(), service.name());
                api.rpcs.extend(service.method.iter().map(|method| (path(method.name()), method.clone())));
            }
        }
        api
    }

    fn add_messages(&mut self, scope: &str, messages: &[DescriptorProto]) {
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            self.add_messages(&name, &message.nested_type);
            self.messages.insert(name, message.clone());
        }
    }

    /// The messages of the request with this number. A stream has three, with the first alternatives in their order.
    pub(super) fn request(&self, path: &str, shape: Shape, number: u64, has: &Possessions) -> Vec<Bytes> {
        let method = &self.rpcs[path];
        let number = if shape == Shape::Repeated { number % VARIANTS } else { number };
        let variants =
            if method.client_streaming() { 0..3 } else { number % VARIANTS..number % VARIANTS + 1 };
        variants
            .map(|variant| {
                Builder { api: self, path, has, shape, number, variant }.message(method.input_type()).into()
            })
            .collect()
    }
}

struct Builder<'a> {
    api: &'a Api,
    path: &'a str,
    has: &'a Possessions,
    shape: Shape,
    number: u64,
    variant: u64,
}

impl Builder<'_> {
    fn message(&self, name: &str) -> Vec<u8> {
        let (message, mut out) = (&self.api.messages[name], Vec::new());
        for field in message.field.iter().filter(|field| self.includes(message, field)) {
            let tag = field.number().cast_unsigned();
            for item in 0..self.count(field) {
                let bytes = match field.r#type() {
                    Type::Message => self.message(field.type_name()),
                    Type::String => self.text(field.name(), item).into_bytes(),
                    Type::Bytes => self.bytes(message.name(), field.name()),
                    Type::Double => {
                        double::encode(tag, &1e3, &mut out);
                        continue;
                    }
                    _ => {
                        uint64::encode(tag, &self.integer(field.name(), item), &mut out);
                        continue;
                    }
                };
                length_delimited::encode(tag, &bytes, &mut out);
            }
        }
        out
    }

    fn is_large(&self) -> bool {
        self.shape == Shape::Failing || self.shape == Shape::Maximal && !self.is_schedule()
    }

    fn is_schedule(&self) -> bool {
        self.path.contains("Schedules")
    }

    /// Whether its entries are tombstones.
    fn deletes(&self) -> bool {
        self.variant == 3 && !self.is_large()
    }

    fn includes(&self, message: &DescriptorProto, field: &FieldDescriptorProto) -> bool {
        match (field.name(), field.oneof_index) {
            ("fence" | "length", Some(_)) | ("wait", _) => false,
            ("payload" | "headers" | "type", _) => !self.deletes(),
            ("conditions" | "expiry", _) => self.variant % 4 == 2,
            ("ack", None) => self.variant >= VARIANTS / 2,
            ("table", _) if message.name() == "AppendRequest" => self.variant == 7,
            ("queries" | "update_mask", _) => self.shape == Shape::Failing,
            ("weights", _) => !self.variant.is_multiple_of(2),
            (name @ ("indexes" | "all_dead" | "in_state" | "all_dead_if_at_most"), _)
                if message.name().ends_with("JobsRequest") =>
            {
                name == match self.variant {
                    3 => "all_dead",
                    5 => "in_state",
                    7 => "all_dead_if_at_most",
                    _ => "indexes",
                }
            }
            ("index", _) if message.name() == "SeekConsumerRequest" => true,
            ("skip_if_unfinished_in" | "dead_letter_type", _) => self.variant == 5,
            ("position", _) if message.name() == "Condition" => false,
            ("stream" | "version", _) if message.name() == "Condition" => self.variant == 6,
            ("fail_if" | "after", _) if message.name() == "Condition" => self.variant != 6,
            ("stream" | "query", _) if matches!(message.name(), "ReadRequest" | "SubscribeRequest") => {
                (field.name() == "stream") == (self.variant % 2 == 1)
            }
            ("consistency" | "max_bytes", _) if message.name() == "ReadRequest" => {
                !self.path.ends_with("/ReadStream")
            }
            ("position", _) => self.variant == 4,
            ("stored" | "ticket" | "fingerprint" | "restored_fingerprint" | "checkpoint_fingerprint", _) => {
                false
            }
            ("accept_release", _) => self.shape == Shape::Failing,
            ("applied", _) => true,
            ("required_queues", _) => self.variant == 1,
            ("consumer", _) if message.name() == "SubscribeRequest" => self.variant == 3,
            ("id", _) if message.name() == "ClaimRequest" => self.variant >= 5,
            ("ttl", _) if message.name() == "AcquireLockRequest" => self.variant == 1,
            ("categories", _) => self.variant == 2,
            ("cancel", _) => self.variant == 5,
            ("lock", _) => self.variant == 6,
            ("delay", Some(_)) => self.variant == 1,
            ("due_time", _) => self.variant == 7,
            ("token" | "holder", _) if message.name() == "ReleaseLockRequest" => {
                (field.name() == "token") == self.variant.is_multiple_of(2)
            }
            _ if field.proto3_optional() => self.shape == Shape::Failing,
            (_, Some(_)) => {
                let alternatives =
                    message.field.iter().filter(|other| other.oneof_index == field.oneof_index);
                // A subscription without an end stays open.
                let is_end = message.oneof_decl[field.oneof_index() as usize].name() == "end";
                !(is_end && self.variant > 1)
                    && alternatives.cycle().nth(self.variant as usize) == Some(field)
            }
            (_, None) => true,
        }
    }

    fn count(&self, field: &FieldDescriptorProto) -> u64 {
        match field.name() {
            _ if field.label() != Label::Repeated || !self.is_large() => 1,
            "receipts" | "indexes" => 1_000,
            "reads" | "keys" => 256,
            "conditions" => 15,
            "tags" | "headers" => 32,
            _ => 1,
        }
    }

    fn text(&self, field: &str, item: u64) -> String {
        if let Some(text) = self.has.texts.get(field) {
            return text.clone();
        }
        let grant = &self.has.grant;
        match (field, self.shape) {
            ("name" | "queue" | "queues" | "required_queues" | "consumer", Shape::Failing) => {
                format!("{grant}/{:-<200}", "missing")
            }
            // A machine would reject the saves of other requests under its name.
            ("name", _) if self.path.contains("Machines") => format!("{grant}/machine"),
            ("name", Shape::Valid) if self.number >= VARIANTS => format!("{grant}/{}", self.number),
            ("name" | "queue" | "queues" | "required_queues" | "consumer" | "skip_if_unfinished_in", _) => {
                format!("{grant}/jobs")
            }
            ("receipts", _) => {
                let receipt = &self.has.receipts[self.variant as usize % self.has.receipts.len()];
                let log = receipt.rsplit('-').next().unwrap();
                let is_real = item == 0 && self.shape != Shape::Failing;
                if is_real { receipt.clone() } else { format!("{}-{FAR}-{log}", FAR + item) }
            }
            ("key", _) => format!("header-{item}"),
            ("order_by" | "category" | "prefix" | "time_zone", _) => String::new(),
            ("position", _) => self.has.position.clone(),
            ("table" | "categories", _) => "t".to_owned(),
            ("keys", _) => format!("{item:-<253}"),
            ("holder" | "worker", _) => format!("{:-<64}", self.number),
            ("cron", Shape::Maximal) => "* * * * * *".to_owned(),
            ("cron", _) => "@yearly".to_owned(),
            _ => format!("{item:-<width$}", width = if self.is_large() { 255 } else { 1 }),
        }
    }

    fn payload_bytes(&self) -> usize {
        if self.is_large() { 1_000 << 10 } else { 16 }
    }

    fn bytes(&self, message: &str, field: &str) -> Vec<u8> {
        match field {
            "payload" if self.is_schedule() && self.shape == Shape::Maximal => vec![self.number as u8; 8_000],
            "value" if self.is_large() => vec![0; 1_024 + usize::from(self.shape == Shape::Failing)],
            "payload" | "chunk" => vec![self.number as u8; self.payload_bytes()],
            "digest" => vec![0; if message == "Checkpoint" { 32 } else { 0 }],
            _ => format!("{:?}-{}-{}", self.shape, self.has.last_index, self.number).into_bytes(),
        }
    }

    fn integer(&self, field: &str, item: u64) -> u64 {
        match (field, self.shape) {
            ("index" | "indexes" | "after" | "minted_at" | "sequence" | "token", Shape::Failing) => {
                FAR + item
            }
            ("index" | "indexes" | "after" | "from" | "until", _) => self.has.last_index + item,
            ("tombstone", _) if self.deletes() => 1 + self.number / VARIANTS % 2,
            ("mode", _) => [0, 2, 2, 3, 1, 4, 0, 0][self.variant as usize],
            ("keep_leases" | "skip_expired", _) => u64::from(self.variant == 5),
            ("retained_only", _) => u64::from(self.variant == 6),
            ("replica", _) if self.path.ends_with("/FollowMachine") => 1 + self.number,
            ("replica", _) => 1,
            ("session", _) => self.has.session,
            ("token", _) => self.has.token,
            ("weights" | "all_dead", _) => 1,
            ("all_dead_if_at_most", _) => 65_536,
            ("keep_waiting", _) => self.variant % 2,
            ("sequence", _) => 1 + self.number / 2,
            ("request_id", _) => 1 + self.variant,
            ("length", _) => self.payload_bytes() as u64,
            ("seconds", _) => 3_600,
            ("max" | "limit", Shape::Maximal) => 1_000,
            ("max_bytes", Shape::Maximal) => 1 << 20,
            ("max_in_flight" | "max_dead_letters", Shape::Maximal) => 65_536 >> self.variant,
            _ => 0,
        }
    }
}
