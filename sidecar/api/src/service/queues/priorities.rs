//! The order in which a claim tries its queues.

use std::collections::BTreeSet;
use synod_log::limits;
use synod_member::failure::{self, Result};
use synod_proto::v1::ClaimSource;

/// The names of a claim's queues, in the order in which it prefers them. `random` returns uniform numbers.
///
/// With weights, they are drawn without replacement. So among those that have jobs, each comes first in proportion to its weight.
pub(super) fn order(
    name: String,
    mut queues: Vec<ClaimSource>,
    mut random: impl FnMut() -> u64,
) -> Result<Vec<String>> {
    if queues.is_empty() {
        return Ok(vec![name]);
    }
    if !name.is_empty() {
        return Err(failure::invalid("set either `name` or `queues`"));
    }
    if queues.len() > limits::CLAIM_QUEUES
        || BTreeSet::from_iter(queues.iter().map(|queue| &queue.name)).len() < queues.len()
    {
        return Err(failure::invalid("`queues` names at most 32 queues, and each of them once"));
    }
    if queues.iter().all(|queue| queue.weight == 0) {
        return Ok(queues.into_iter().map(|queue| queue.name).collect());
    }
    if queues.iter().any(|queue| queue.weight == 0) {
        return Err(failure::invalid("give a `weight` of at least 1 to every queue, or to none"));
    }
    let mut names = Vec::new();
    while !queues.is_empty() {
        let total: u64 = queues.iter().map(|queue| u64::from(queue.weight)).sum();
        let (mut draw, mut chosen) = (random() % total, 0);
        while let Some(rest) = draw.checked_sub(queues[chosen].weight.into()) {
            (draw, chosen) = (rest, chosen + 1);
        }
        names.push(queues.remove(chosen).name);
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draw(weights: [u32; 3], number: u64) -> Result<String> {
        let queues = ["a", "b", "c"]
            .into_iter()
            .zip(weights)
            .map(|(name, weight)| ClaimSource { name: name.into(), weight });
        Ok(order(String::new(), queues.collect(), || number)?.concat())
    }

    #[test]
    fn each_queue_comes_first_in_proportion_to_its_weight() {
        let firsts: String = (0..6).map(|number| draw([3, 1, 2], number).unwrap().remove(0)).collect();
        assert_eq!(firsts, "aaabcc");
        assert_eq!(draw([0; 3], 5).unwrap(), "abc");
        assert!(draw([1, 0, 1], 0).unwrap_err().message.contains("`weight`"));
    }
}
