//! Receipts as clients see them: `INDEX-TOKEN-LOG`, opaque to them.
//!
//! A restored log issues the tokens after its restore point again, so a receipt names its log.

use crate::failure::{self, Result};
use synod_log::queues::{Acknowledgement, Receipt};
use synod_log::{ClusterId, Index};
use synod_proto::v1;

/// No lease has this token.
const INVALID_TOKEN: u64 = 0;

fn short_id(log: ClusterId) -> u64 {
    let id = u128::from_be_bytes(log.0);
    (id >> 64) as u64 ^ id as u64
}

pub(crate) fn format(receipt: Receipt, log: ClusterId) -> String {
    format!("{}-{}-{:x}", receipt.index, receipt.token, short_id(log))
}

/// Parses a receipt. One of another log is well-formed, but matches no lease.
pub(crate) fn parse(text: &str, log: Option<ClusterId>) -> Result<Receipt> {
    let parts = || {
        let (index, rest) = text.split_once('-')?;
        let (token, id) = rest.split_once('-')?;
        Some((index.parse().ok()?, token.parse().ok()?, u64::from_str_radix(id, 16).ok()?))
    };
    let Some((index, token, id)) = parts() else {
        return Err(failure::invalid(format!(
            "{text:.64} is not a receipt: pass the one from the claim unchanged"
        )));
    };
    Ok(Receipt {
        index: Index(index),
        token: if log.map(short_id) == Some(id) { token } else { INVALID_TOKEN },
    })
}

pub(crate) fn acknowledgement(ack: v1::Acknowledgement, log: Option<ClusterId>) -> Result<Acknowledgement> {
    let receipts = ack.receipts.iter().map(|text| parse(text, log)).collect::<Result<_>>()?;
    Ok(Acknowledgement { queue: ack.queue, receipts, keeps_leases: ack.keep_leases })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_receipt_is_valid_only_in_its_log() {
        let (log, restored) = (ClusterId([7; 16]), ClusterId(std::array::from_fn(|byte| byte as u8)));
        let receipt = Receipt { index: Index(12), token: 34 };
        let text = format(receipt, log);
        assert_eq!(parse(&text, Some(log)).unwrap(), receipt);
        assert_eq!(parse(&text, Some(restored)).unwrap().token, INVALID_TOKEN);
        for malformed in ["", "12", "12-34", "12-34-x", "-1-2-3"] {
            assert!(parse(malformed, Some(log)).is_err(), "{malformed}");
        }
    }
}
