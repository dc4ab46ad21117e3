//! The order in which a claim tries its queues.

use crate::failure::{self, Result};
use std::collections::BTreeSet;
use synod_log::limits;

/// The names of a claim's queues, in the order in which it prefers them. `random` returns uniform numbers.
///
/// With weights, they are drawn without replacement. So among those that have jobs, each comes first in proportion to its weight.
pub(super) fn order(
    mut queues: Vec<String>,
    mut weights: Vec<u32>,
    mut random: impl FnMut() -> u64,
) -> Result<Vec<String>> {
    if !(1..=limits::CLAIM_QUEUES).contains(&queues.len())
        || BTreeSet::from_iter(&queues).len() < queues.len()
    {
        return Err(failure::invalid("`queues` names 1 to 256 queues, and each of them once"));
    }
    if weights.is_empty() {
        return Ok(queues);
    }
    if weights.len() != queues.len() || weights.contains(&0) {
        return Err(failure::invalid("`weights` is empty, or has a weight of at least 1 for each queue"));
    }
    let mut names = Vec::new();
    while !queues.is_empty() {
        let total: u64 = weights.iter().copied().map(u64::from).sum();
        let (mut draw, mut chosen) = (random() % total, 0);
        while let Some(rest) = draw.checked_sub(weights[chosen].into()) {
            (draw, chosen) = (rest, chosen + 1);
        }
        weights.remove(chosen);
        names.push(queues.remove(chosen));
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draw(weights: &[u32], number: u64) -> Result<String> {
        Ok(order(["a", "b", "c"].map(String::from).into(), weights.into(), || number)?.concat())
    }

    #[test]
    fn each_queue_comes_first_in_proportion_to_its_weight() {
        let firsts: String = (0..6).map(|number| draw(&[3, 1, 2], number).unwrap().remove(0)).collect();
        assert_eq!(firsts, "aaabcc");
        assert_eq!(draw(&[], 5).unwrap(), "abc");
        for invalid in [&[1, 0, 1][..], &[1, 1], &[1; 4]] {
            assert!(draw(invalid, 0).unwrap_err().message.contains("`weights`"));
        }
    }
}
