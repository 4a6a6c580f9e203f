//! Grouping sets divided into as few chains as possible. Each set of a chain contains the next, so one sort serves them all.
//!
//! The fewest chains follow from a maximum matching of sets with their subsets (Dilworth's theorem, by Fulkerson's proof).

use crate::planner::relset::RelSet;
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use std::collections::VecDeque;

/// Sets that each begin one list of keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chain {
    pub keys: Vec<usize>,
    /// Sets by number and how many of the keys they use, most keys first.
    pub sets: Vec<(usize, usize)>,
}

/// The chains of the `chosen` sets. The first has the empty ones. A lone chain follows the `wanted` keys as far as it can.
pub(super) fn chains(sets: &[Vec<usize>], mut chosen: Vec<usize>, wanted: &[usize]) -> PgResult<Vec<Chain>> {
    chosen.sort_by_key(|set| sets[*set].len());
    let (empty, chosen) = chosen.split_at(chosen.partition_point(|set| sets[*set].is_empty()));
    let members = Vec::from_iter(chosen.iter().map(|set| RelSet::from_iter(sets[*set].iter().copied())));
    let matching = Matching::of(&members)?;
    let mut lists: Vec<Vec<usize>> = (0..chosen.len())
        .filter(|at| matching.subset[*at].is_none())
        .map(|least| {
            std::iter::successors(Some(least), |at| matching.superset[*at]).map(|at| chosen[at]).collect()
        })
        .collect();
    match lists.first_mut() {
        Some(first) => *first = [empty, &first[..]].concat(),
        None if empty.is_empty() => {}
        None => lists.push(empty.to_vec()),
    }
    let wanted = if lists.len() == 1 { wanted } else { &[] };
    Ok(lists.iter().map(|list| chain_of(sets, list, wanted)).collect())
}

/// `list` begins with its smallest set.
fn chain_of(sets: &[Vec<usize>], list: &[usize], wanted: &[usize]) -> Chain {
    let mut chain = Chain::default();
    for &set in list {
        let mut added = Vec::from_iter(sets[set].iter().copied().filter(|key| !chain.keys.contains(key)));
        let rest = wanted.strip_prefix(&chain.keys[..]).unwrap_or_default();
        let leading = &rest[..rest.iter().take_while(|key| added.contains(key)).count()];
        added.sort_by_key(|key| leading.iter().position(|own| own == key).unwrap_or(usize::MAX));
        chain.keys.extend(added);
        chain.sets.push((set, chain.keys.len()));
    }
    chain.sets.reverse();
    chain
}

/// Each set's neighbours in its chain.
struct Matching {
    subset: Vec<Option<usize>>,
    superset: Vec<Option<usize>>,
    /// The marks of the searches that failed. No later search could get further through those sets.
    dead_ends: Vec<Option<usize>>,
}

impl Matching {
    /// Of sets that ascend by size.
    fn of(sets: &[RelSet]) -> PgResult<Matching> {
        let none = vec![None; sets.len()];
        let mut matching = Matching { subset: none.clone(), superset: none.clone(), dead_ends: none };
        let mut subsets: Vec<Vec<usize>> = Vec::with_capacity(sets.len());
        for (at, set) in sets.iter().enumerate() {
            interrupts::check()?;
            let within = Vec::from_iter((0..at).filter(|other| sets[*other].is_subset_of(set)));
            // A set that is there again follows its last copy.
            subsets.push(match within.last().copied() {
                Some(copy) if sets[copy] == *set => vec![copy],
                _ => within,
            });
            matching.augment(at, &subsets);
        }
        Ok(matching)
    }

    /// Finds `start` a subset, if need be by moving other sets to others of theirs. The search is breadth first.
    fn augment(&mut self, start: usize, subsets: &[Vec<usize>]) {
        let mut wanted_by = self.dead_ends.clone();
        let mut queue = VecDeque::from([start]);
        let mut free = None;
        while free.is_none()
            && let Some(set) = queue.pop_front()
        {
            for &subset in &subsets[set] {
                if wanted_by[subset].is_none() {
                    wanted_by[subset] = Some(set);
                    match self.superset[subset] {
                        Some(holder) => queue.push_back(holder),
                        None => free = free.or(Some(subset)),
                    }
                }
            }
        }
        if free.is_none() {
            self.dead_ends = wanted_by;
            return;
        }
        while let Some(subset) = free {
            self.superset[subset] = wanted_by[subset];
            free = wanted_by[subset].and_then(|set| self.subset[set].replace(subset));
        }
    }
}
