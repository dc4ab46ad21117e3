//! Decides which blocks of entries are [divided into frames](super::frames), and trains their dictionary.
//!
//! The first blocks of a file are stored whole, and serve as samples. Later entries may not resemble them, so every few blocks the
//! divider compresses one in both ways, and stores the following ones whole if frames would take much more space. All members take
//! the same decisions, because these depend only on the entries.

use crate::history::block::COMPRESSION_LEVEL;
use crate::history::entries::EntryBlockWriter;
use crate::history::frames;
use std::io;
use zstd::bulk::Compressor;
use zstd::zstd_safe::CParameter;

/// The bytes of entries on which the dictionary is trained. A file with fewer has no dictionary.
const SAMPLE_BYTES: usize = 256 << 10;
/// The dictionary has room for this many average entries, within the bounds. In a larger one, each match needs a longer offset.
const DICTIONARY_ENTRIES: usize = 8;
const MIN_DICTIONARY_BYTES: usize = 1 << 10;
const MAX_DICTIONARY_BYTES: usize = 8 << 10;
/// One in this many blocks is compressed in both ways.
const COMPARISON_INTERVAL: u32 = 16;
/// How much larger than the whole block its frames may be.
const MAX_GROWTH_PERCENT: usize = 14;

pub(crate) enum Divider {
    Sampling(Samples),
    Trained(Box<Trained>),
    /// The file's format has no frames, or zstd has found no dictionary for the samples.
    Off,
}

/// The contents of frames.
#[derive(Default)]
pub(crate) struct Samples {
    bytes: Vec<u8>,
    lengths: Vec<usize>,
    entries: usize,
}

pub(crate) struct Trained {
    dictionary: Vec<u8>,
    with_dictionary: Compressor<'static>,
    without_dictionary: Compressor<'static>,
    /// The number of blocks that could have been divided.
    candidates: u32,
    /// The result of the last comparison.
    are_frames_small: bool,
    is_used: bool,
}

impl Divider {
    pub(crate) fn new() -> Divider {
        Divider::Sampling(Samples::default())
    }

    /// Returns the divided form of a block; `None` if it is to be stored whole.
    pub(crate) fn divide(&mut self, block: &EntryBlockWriter) -> io::Result<Option<Vec<u8>>> {
        if !block.is_worth_dividing() {
            return Ok(None);
        }
        match self {
            Divider::Off => Ok(None),
            Divider::Trained(trained) => trained.divide(block),
            Divider::Sampling(samples) => {
                samples.add(block);
                if samples.bytes.len() >= SAMPLE_BYTES {
                    *self = match samples.train() {
                        Some(dictionary) => Divider::Trained(Box::new(Trained::new(dictionary)?)),
                        None => Divider::Off,
                    };
                }
                Ok(None)
            }
        }
    }

    /// The dictionary, if any block needs it.
    pub(crate) fn dictionary(&self) -> Option<&[u8]> {
        match self {
            Divider::Trained(trained) if trained.is_used => Some(&trained.dictionary),
            _ => None,
        }
    }
}

impl Samples {
    fn add(&mut self, block: &EntryBlockWriter) {
        for (_, content) in block.frames() {
            self.bytes.extend_from_slice(&content);
            self.lengths.push(content.len());
        }
        self.entries += block.count();
    }

    /// `None` if zstd finds no dictionary for these samples.
    fn train(&self) -> Option<Vec<u8>> {
        let size = DICTIONARY_ENTRIES * self.bytes.len() / self.entries;
        let size = size.clamp(MIN_DICTIONARY_BYTES, MAX_DICTIONARY_BYTES);
        zstd::dict::from_continuous(&self.bytes, &self.lengths, size).ok()
    }
}

impl Trained {
    fn new(dictionary: Vec<u8>) -> io::Result<Trained> {
        let mut with_dictionary = Compressor::with_dictionary(COMPRESSION_LEVEL, &dictionary)?;
        // A file has one dictionary, so its id in each frame would only take space.
        with_dictionary.set_parameter(CParameter::DictIdFlag(false))?;
        Ok(Trained {
            dictionary,
            with_dictionary,
            without_dictionary: Compressor::new(COMPRESSION_LEVEL)?,
            candidates: 0,
            are_frames_small: false,
            is_used: false,
        })
    }

    fn divide(&mut self, block: &EntryBlockWriter) -> io::Result<Option<Vec<u8>>> {
        let is_compared = self.candidates.is_multiple_of(COMPARISON_INTERVAL);
        self.candidates = self.candidates.wrapping_add(1);
        if !is_compared && !self.are_frames_small {
            return Ok(None);
        }
        let mut compressed = Vec::new();
        for (last, content) in block.frames() {
            compressed.push((last, self.with_dictionary.compress(&content)?));
        }
        let Some(divided) = frames::join(&compressed) else { return Ok(None) };
        if is_compared {
            let whole = self.without_dictionary.compress(&block.content())?;
            self.are_frames_small = divided.len() * 100 <= whole.len() * (100 + MAX_GROWTH_PERCENT);
        }
        self.is_used |= self.are_frames_small;
        Ok(self.are_frames_small.then_some(divided))
    }
}
