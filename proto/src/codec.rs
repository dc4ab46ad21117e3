//! The codec of every request: protobuf, with our own words for bytes that are no message.
//!
//! The library's own codec says INTERNAL with no details, as if the fault were this side's.

use crate::v1::{
    AppendStreamRequest, Entry, Failure, ReadResponse, ReadStreamResponse, Reason, Resource,
    SubscribeResponse,
};
use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{WireType, encode_key, encode_varint};
use prost::{Message, Name};
use std::any::Any;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// Encodes `E` and decodes `D`.
#[derive(Clone, Copy, Debug)]
pub struct Codec<E, D>(PhantomData<(E, D)>);

impl<E, D> Default for Codec<E, D> {
    fn default() -> Self {
        Codec(PhantomData)
    }
}

impl<E, D> tonic::codec::Codec for Codec<E, D>
where
    E: Message + Send + 'static,
    D: Name + Default + Send + 'static,
{
    type Encode = E;
    type Decode = D;
    type Encoder = Writer<E>;
    type Decoder = Reader<D>;

    fn encoder(&mut self) -> Writer<E> {
        Writer(PhantomData)
    }

    fn decoder(&mut self) -> Reader<D> {
        Reader(PhantomData)
    }
}

/// Bytes that are allocated for a message before its size is known.
const BUFFER_BYTES: usize = 512;
/// Bytes of messages that are sent together.
const YIELD_BYTES: usize = 32 << 10;

/// Writes one message after the other, in as much memory as they take.
#[derive(Clone, Copy, Debug)]
pub struct Writer<E>(PhantomData<E>);

impl<E: Message + 'static> Encoder for Writer<E> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, mut message: E, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        if let Some(batch) = (&mut message as &mut dyn Any).downcast_mut::<ReadStreamResponse>() {
            encode_batch(std::mem::take(&mut batch.pages), buffer);
        }
        let pages = take_encoded_pages(&mut message);
        // One reservation: a second would double the buffer, and only its length counts against the response budget.
        buffer.reserve(pages.iter().map(|page| page.payload.len()).sum::<usize>() + message.encoded_len());
        // Concatenated encodings are the encoding of the merged message.
        pages.iter().for_each(|page| buffer.put_slice(&page.payload));
        message
            .encode(buffer)
            .map_err(|error| Status::internal(format!("a message cannot be written: {error}")))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}

/// Returns a placeholder for encoded entries of a [`SubscribeResponse`] or a [`ReadResponse`]. A response must have
/// only placeholders, or none. [`Writer`] sends the page in its place. Its index is 0, which no entry has.
pub fn encoded_page(page: Bytes) -> Entry {
    Entry { index: 0, payload: page, ..Entry::default() }
}

fn take_placeholders(entries: &mut Vec<Entry>) -> Vec<Entry> {
    if entries.first().is_some_and(|entry| entry.index == 0) { std::mem::take(entries) } else { Vec::new() }
}

fn take_encoded_pages(message: &mut dyn Any) -> Vec<Entry> {
    if let Some(response) = message.downcast_mut::<SubscribeResponse>() {
        return take_placeholders(&mut response.entries);
    }
    message
        .downcast_mut::<ReadResponse>()
        .map(|response| take_placeholders(&mut response.entries))
        .unwrap_or_default()
}

/// Writes `ReadStreamResponse.pages`, of which some may have placeholders.
fn encode_batch(responses: Vec<ReadResponse>, buffer: &mut EncodeBuf<'_>) {
    const PAGES: u32 = 1;
    /// The most bytes of a page's field number and length.
    const FRAMING: usize = 6;
    /// The most bytes of the `request_id` that follows. A second reservation would double the buffer.
    const ID_BYTES: usize = 11;
    let mut parts = Vec::with_capacity(responses.len());
    for mut response in responses {
        let encoded = take_placeholders(&mut response.entries);
        let length = encoded.iter().map(|page| page.payload.len()).sum::<usize>() + response.encoded_len();
        parts.push((length, encoded, response));
    }
    buffer.reserve(ID_BYTES + parts.iter().map(|(length, ..)| FRAMING + length).sum::<usize>());
    for (length, encoded, response) in parts {
        encode_key(PAGES, WireType::LengthDelimited, buffer);
        encode_varint(length as u64, buffer);
        encoded.iter().for_each(|page| buffer.put_slice(&page.payload));
        response.encode_raw(buffer);
    }
}

/// Reads one message after the other.
#[derive(Clone, Copy, Debug)]
pub struct Reader<D>(PhantomData<D>);

impl<D: Name + Default + 'static> Decoder for Reader<D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        let received = buffer.copy_to_bytes(buffer.remaining());
        let mut message = D::default();
        match merge(&mut message, &received) {
            Ok(()) => Ok(Some(compact(message, received.len()))),
            Err(_) if salvage(&mut message) => Ok(Some(message)),
            Err(why) => Err(Failure::new(Reason::Invalid.of(Resource::Request), why).to_status()),
        }
    }
}

fn merge<D: Name>(message: &mut D, received: &Bytes) -> Result<(), String> {
    message.merge(received.clone()).map_err(|error| format!("the message cannot be read: {error}"))?;
    // If the known fields account for every byte, the search is not needed.
    #[cfg(feature = "server")]
    if D::PACKAGE == "synod.v1" && D::NAME.ends_with("Request") && message.encoded_len() != received.len() {
        crate::unknown_fields::check(&D::full_name(), received)?;
    }
    Ok(())
}

/// Bytes that a message may keep in memory beside its own.
const SLACK: usize = 4 << 10;

/// Copies a message of `taken` bytes if most of them were unknown or overwritten fields: its payloads are slices of
/// the received bytes, and would keep all of these in memory for as long as an append waits.
fn compact<D: Message + Default>(message: D, taken: usize) -> D {
    if taken <= SLACK || taken <= 2 * message.encoded_len() {
        return message;
    }
    D::decode(Bytes::from(message.encode_to_vec())).unwrap_or(message)
}

/// Of a request on the append stream whose id was read only the append is given up: the other requests on the stream continue.
fn salvage(message: &mut dyn Any) -> bool {
    match message.downcast_mut::<AppendStreamRequest>() {
        Some(request) if request.request_id != 0 => {
            request.appends = Vec::new();
            true
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::AppendRequest;
    use bytes::BytesMut;

    /// Regression: stalled subscribers held twice the memory that was counted for them.
    #[test]
    fn a_response_with_encoded_pages_has_no_spare_capacity() {
        use std::task::{Context, Poll, Waker};
        use tonic::codegen::{Body, tokio_stream};

        let entry = Entry { index: 1, payload: vec![7; 256 << 10].into(), ..Entry::default() };
        let page = SubscribeResponse { entries: vec![entry], ..SubscribeResponse::default() };
        let entries = vec![encoded_page(page.encode_to_vec().into())];
        let messages =
            tokio_stream::once(Ok(SubscribeResponse { entries, through: 1, ..SubscribeResponse::default() }));
        let mut body =
            Box::pin(tonic::codec::EncodeBody::new_client(Writer(PhantomData), messages, None, None));
        let Poll::Ready(Some(Ok(frame))) = body.as_mut().poll_frame(&mut Context::from_waker(Waker::noop()))
        else {
            panic!("the message is ready")
        };
        drop(body);
        let buffer = frame.into_data().ok().and_then(|data| data.try_into_mut().ok());
        let sizes = buffer.map(|buffer| (buffer.len(), buffer.capacity()));
        assert!(sizes.is_some_and(|(length, capacity)| capacity <= length + BUFFER_BYTES), "{sizes:?}");
    }

    /// An append waits in memory until there is a leader, and is counted by its entries.
    #[test]
    fn unknown_fields_do_not_stay_in_memory() -> Result<(), prost::DecodeError> {
        let entry = Bytes::from_static(b"x");
        let request = AppendRequest { entries: vec![entry.into()], ..AppendRequest::default() };
        let mut sent = BytesMut::from(&request.encode_to_vec()[..]);
        encode_key(5_000, WireType::LengthDelimited, &mut sent);
        encode_varint(1 << 20, &mut sent);
        sent.put_bytes(0, 1 << 20);
        let sent = sent.freeze();
        let received = AppendRequest::decode(sent.clone())?;
        assert!(!sent.is_unique(), "its entry is a slice of what came");
        let kept = compact(received, sent.len());
        assert!(sent.is_unique() && kept == request);
        Ok(())
    }
}
