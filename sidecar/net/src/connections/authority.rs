//! Rewrites the `:authority` of stock gRPC clients so that the HTTP/2 library accepts it.
//!
//! A client of a Unix socket has no host to name. gRPC's C core (Python, Ruby, PHP, C++) sends the
//! percent-encoded path, Java sends the path itself. The `http` crate accepts neither as an authority, and
//! resets the stream before any handler sees it. No handler here reads the authority, so its bytes can be
//! changed: [`AuthorityRewriter`] follows the frames of a connection as they are read, and replaces the rejected
//! bytes of that one field in place.
//!
//! No byte is added or removed, so lengths, padding and flow control remain valid, and both ends keep the
//! same dynamic table: the decoder enters the changed value there and finds it when the client refers to it
//! later. This code needs no table of its own, since the bytes alone show where a field begins and ends. A
//! byte of a Huffman code is replaced by one whose code has the same length and differs in a bit that comes
//! after those which tell the two apart from all others, so that it can work on one bit at a time.

/// The first bytes that every HTTP/2 client sends.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
/// The field's name, plain and in Huffman code.
const NAME: &[u8] = b":authority";
const NAME_HUFFMAN: &[u8] = &[0xb8, 0x3b, 0x53, 0x39, 0xec, 0x32, 0x7d, 0x7f];
/// Index of the field's name in the static table.
const NAME_INDEX: u32 = 1;
/// Upper bound on the length of a field: no header block that the server accepts has a longer one.
const MAX_FIELD_BYTES: u32 = 1 << 24;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const PADDED: u8 = 0x8;
const WITH_PRIORITY: u8 = 0x20;

/// Follows the bytes that one client sends. It uses a few dozen bytes of memory, whatever they are.
#[derive(Debug)]
pub struct AuthorityRewriter {
    position: Position,
    block: Block,
}

/// Position of the next byte in the connection.
#[derive(Debug)]
enum Position {
    Preface(usize),
    /// The connection does not use HTTP/2, and its bytes are left alone.
    Untouched,
    FrameHeader([u8; FRAME_HEADER_BYTES], usize),
    Frame(Frame),
}

/// The rest of a frame.
#[derive(Debug)]
struct Frame {
    left: usize,
    /// Whether it contains fields of a header block.
    has_fields: bool,
    /// Whether the next byte is the length of the padding at the end.
    padded: bool,
    padding: usize,
    /// Remaining bytes of the priority, which precedes the fields.
    priority: usize,
}

impl Default for AuthorityRewriter {
    fn default() -> AuthorityRewriter {
        AuthorityRewriter::new()
    }
}

impl AuthorityRewriter {
    /// A rewriter for a connection that has sent nothing yet.
    pub fn new() -> AuthorityRewriter {
        AuthorityRewriter { position: Position::Preface(0), block: Block::new() }
    }

    /// Changes bytes that were just read. It must see every byte of the connection once, in order.
    pub fn edit(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            let consumed = match &mut self.position {
                Position::Untouched => return,
                Position::Preface(seen) if bytes[0] == PREFACE[*seen] => {
                    *seen += 1;
                    if *seen == PREFACE.len() {
                        self.position = Position::FrameHeader([0; FRAME_HEADER_BYTES], 0);
                    }
                    1
                }
                Position::Preface(_) => {
                    self.position = Position::Untouched;
                    return;
                }
                Position::FrameHeader(header, seen) => {
                    header[*seen] = bytes[0];
                    *seen += 1;
                    if *seen == FRAME_HEADER_BYTES {
                        let frame = Frame::of(header);
                        if header[3] == HEADERS {
                            self.block = Block::new();
                        }
                        self.position = Position::Frame(frame);
                    }
                    1
                }
                Position::Frame(frame) => frame.consume(&mut self.block, bytes),
            };
            if matches!(&self.position, Position::Frame(frame) if frame.left == 0) {
                self.position = Position::FrameHeader([0; FRAME_HEADER_BYTES], 0);
            }
            bytes = &mut bytes[consumed..];
        }
    }
}

impl Frame {
    fn of(header: &[u8; FRAME_HEADER_BYTES]) -> Frame {
        let [high, middle, low, kind, flags, ..] = *header;
        let is_first = kind == HEADERS;
        Frame {
            left: usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low),
            has_fields: is_first || kind == CONTINUATION,
            padded: is_first && flags & PADDED != 0,
            padding: 0,
            priority: if is_first && flags & WITH_PRIORITY != 0 { 5 } else { 0 },
        }
    }

    /// Processes some of the bytes and returns how many; 0 at the end of the frame.
    fn consume(&mut self, block: &mut Block, bytes: &mut [u8]) -> usize {
        let max = self.left.min(bytes.len());
        let consumed = if !self.has_fields || max == 0 {
            max
        } else if self.padded {
            self.padded = false;
            self.padding = usize::from(bytes[0]);
            1
        } else if self.priority > 0 {
            self.priority -= 1;
            1
        } else if self.left <= self.padding {
            max
        } else {
            let fields = max.min(self.left - self.padding);
            bytes[..fields].iter_mut().for_each(|byte| block.consume(byte));
            fields
        };
        self.left -= consumed;
        consumed
    }
}

/// Parser of a header block (RFC 7541), as far as is needed to find the ends of its fields.
#[derive(Debug)]
struct Block {
    at: ParserState,
    /// Whether the last name was the authority's.
    is_authority: bool,
}

#[derive(Debug)]
enum ParserState {
    /// At the first byte of a field.
    Field,
    /// In an integer that continues after its first byte.
    Integer {
        value: u32,
        shift: u32,
        of: Integer,
    },
    /// At the first byte of a string.
    Length {
        is_name: bool,
    },
    Text(Text),
    /// After invalid input: the server rejects the block.
    Invalid,
}

/// Meaning of an integer.
#[derive(Clone, Copy, Debug)]
enum Integer {
    /// A complete field or a table size: nothing follows.
    Alone,
    /// The index of a name that a value follows; 0 if the name itself follows first.
    Name,
    /// The length of a string.
    Length { is_name: bool, is_huffman: bool },
}

#[derive(Debug)]
struct Text {
    left: u32,
    seen: usize,
    is_name: bool,
    is_huffman: bool,
    /// For a name, whether it matches the authority's so far; for a value, whether all its codes
    /// are known so far.
    fits: bool,
    /// The bits of the current code that were read so far, and their number.
    code: (u8, u8),
}

impl Block {
    fn new() -> Block {
        Block { at: ParserState::Field, is_authority: false }
    }

    fn consume(&mut self, byte: &mut u8) {
        match &mut self.at {
            ParserState::Invalid => {}
            ParserState::Field => {
                let (bits, of) = match *byte {
                    0x80.. => (7, Integer::Alone),
                    0x40.. => (6, Integer::Name),
                    0x20.. => (5, Integer::Alone),
                    _ => (4, Integer::Name),
                };
                self.begin_integer(*byte, bits, of);
            }
            ParserState::Length { is_name } => {
                let of = Integer::Length { is_name: *is_name, is_huffman: *byte & 0x80 != 0 };
                self.begin_integer(*byte, 7, of);
            }
            ParserState::Integer { value, shift, of } => {
                let more =
                    u32::from(*byte & 0x7f).checked_shl(*shift).and_then(|more| value.checked_add(more));
                let of = *of;
                match more {
                    Some(value) if value <= MAX_FIELD_BYTES && *shift <= 21 => {
                        let is_last = *byte & 0x80 == 0;
                        let shift = *shift + 7;
                        self.at = ParserState::Integer { value, shift, of };
                        if is_last {
                            self.on_integer(value, of);
                        }
                    }
                    _ => self.at = ParserState::Invalid,
                }
            }
            ParserState::Text(text) => {
                if text.is_name {
                    text.compare(*byte);
                } else if self.is_authority {
                    text.sanitize(byte);
                }
                text.left -= 1;
                if text.left == 0 {
                    let (is_name, fits, seen) = (text.is_name, text.fits, text.seen);
                    let name = if text.is_huffman { NAME_HUFFMAN } else { NAME };
                    if is_name {
                        self.is_authority = fits && seen == name.len();
                    }
                    self.on_string_end(is_name);
                }
            }
        }
    }

    /// Starts an integer in the lowest `bits` of this byte.
    fn begin_integer(&mut self, byte: u8, bits: u32, of: Integer) {
        let max = (1 << bits) - 1;
        let value = byte & max;
        self.at = ParserState::Integer { value: u32::from(value), shift: 0, of };
        if value < max {
            self.on_integer(u32::from(value), of);
        }
    }

    fn on_integer(&mut self, value: u32, of: Integer) {
        match of {
            Integer::Alone => self.at = ParserState::Field,
            Integer::Name => {
                self.is_authority = value == NAME_INDEX;
                self.at = ParserState::Length { is_name: value == 0 };
            }
            Integer::Length { is_name, .. } if value == 0 => {
                self.is_authority &= !is_name;
                self.on_string_end(is_name);
            }
            Integer::Length { is_name, is_huffman } => {
                self.at = ParserState::Text(Text {
                    left: value,
                    seen: 0,
                    is_name,
                    is_huffman,
                    fits: true,
                    code: (0, 0),
                });
            }
        }
    }

    /// Handles the end of a string.
    fn on_string_end(&mut self, is_name: bool) {
        self.at = if is_name { ParserState::Length { is_name: false } } else { ParserState::Field };
    }
}

impl Text {
    fn compare(&mut self, byte: u8) {
        let name = if self.is_huffman { NAME_HUFFMAN } else { NAME };
        self.fits &= name.get(self.seen) == Some(&byte);
        self.seen = self.seen.saturating_add(1);
    }

    fn sanitize(&mut self, byte: &mut u8) {
        if !self.is_huffman {
            if !is_allowed(*byte) {
                *byte = b'-';
            }
            return;
        }
        for position in (0..8).rev() {
            if !self.fits {
                return;
            }
            *byte |= u8::from(self.must_set_next_bit()) << position;
            self.push(*byte >> position & 1);
        }
    }

    /// Whether the code's next bit must become 1 so that the byte is accepted: a space or a percent sign
    /// becomes a hyphen or a dot, a slash becomes a 3.
    fn must_set_next_bit(&self) -> bool {
        matches!(self.code, (0b0101, 4) | (0b01100, 5))
    }

    fn push(&mut self, bit: u8) {
        let (bits, count) = (self.code.0 << 1 | bit, self.code.1 + 1);
        let is_whole = match count {
            5 => bits <= 0b01001,
            6 => bits <= 0b10_1101,
            7 => bits <= 0b111_1011,
            8 => true,
            _ => false,
        };
        // Codes of more than 8 bits belong to bytes that no path should contain: the rest of the value is
        // left as it is.
        self.fits = !(count == 8 && bits > 0b1111_1101);
        self.code = if is_whole { (0, 0) } else { (bits, count) };
    }
}

/// Whether an authority may contain the byte.
fn is_allowed(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@[]".contains(&byte)
}

#[cfg(test)]
mod tests;
