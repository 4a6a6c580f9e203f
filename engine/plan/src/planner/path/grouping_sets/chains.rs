//! Grouping sets divided into as few chains as possible. Each set of a chain contains the next, so one sort serves them
//! all.
//!
//! The fewest chains follow from a maximum matching of sets with their subsets (Dilworth's theorem, by Fulkerson's
//! proof).

use crate::planner::relset::RelSet;
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use std::collections::{BTreeMap, VecDeque};

/// A chain of grouping sets, each of which is a prefix of one list of keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupingSetChain {
    pub keys: Vec<usize>,
    /// The sets, as (set number, number of leading keys), longest first.
    pub set_numbers_and_key_counts: Vec<(usize, usize)>,
}

/// Divides the grouping sets listed in `chosen` into chains of nested sets. Each chain needs one sort. The first chain
/// gets the empty sets. If there is only one chain, its keys follow the order in `wanted` as far as possible.
pub(super) fn divide_into_chains(
    sets: &[Vec<usize>],
    mut chosen: Vec<usize>,
    wanted: &[usize],
) -> PgResult<Vec<GroupingSetChain>> {
    chosen.sort_by_key(|set| sets[*set].len());
    let (empty, chosen) = chosen.split_at(chosen.partition_point(|set| sets[*set].is_empty()));
    let members = Vec::from_iter(chosen.iter().map(|set| RelSet::from_iter(sets[*set].iter().copied())));
    let matching = SubsetMatching::maximum_matching(&members)?;
    let mut lists: Vec<Vec<usize>> = (0..chosen.len())
        .filter(|at| matching.matched_subset[*at].is_none())
        .map(|least| {
            std::iter::successors(Some(least), |at| matching.matched_superset[*at])
                .map(|at| chosen[at])
                .collect()
        })
        .collect();
    match lists.first_mut() {
        Some(first) => *first = [empty, &first[..]].concat(),
        None if empty.is_empty() => {}
        None => lists.push(empty.to_vec()),
    }
    let wanted = if lists.len() == 1 { wanted } else { &[] };
    Ok(lists.iter().map(|list| build_chain(sets, list, wanted)).collect())
}

/// Builds a chain of nested grouping sets from the set numbers in `list`, which begins with the smallest set.
fn build_chain(sets: &[Vec<usize>], list: &[usize], wanted: &[usize]) -> GroupingSetChain {
    let mut chain = GroupingSetChain::default();
    for &set in list {
        let mut added = Vec::from_iter(sets[set].iter().copied().filter(|key| !chain.keys.contains(key)));
        let rest = wanted.strip_prefix(&chain.keys[..]).unwrap_or_default();
        let leading = &rest[..rest.iter().take_while(|key| added.contains(key)).count()];
        added.sort_by_key(|key| leading.iter().position(|own| own == key).unwrap_or(usize::MAX));
        chain.keys.extend(added);
        chain.set_numbers_and_key_counts.push((set, chain.keys.len()));
    }
    chain.set_numbers_and_key_counts.reverse();
    chain
}

/// A bipartite matching of grouping sets with their subsets. It links each set to its neighbours in a chain of nested
/// sets.
struct SubsetMatching {
    matched_subset: Vec<Option<usize>>,
    matched_superset: Vec<Option<usize>>,
    /// The sets that are already matched with a superset.
    sets_with_superset: RelSet,
    /// The grouping sets that were visited by a failed search for an augmenting path. No later search can succeed
    /// through them.
    exhausted_grouping_sets: RelSet,
    /// For each set, its predecessor in the last search for an augmenting path.
    predecessor_by_set: Vec<usize>,
}

impl SubsetMatching {
    /// Computes a maximum matching of grouping sets with their subsets. The sets must be sorted by ascending size.
    /// There are at most thousands of them, so bitmaps of set numbers are used instead of comparing every pair.
    fn maximum_matching(sets: &[RelSet]) -> PgResult<SubsetMatching> {
        let mut matching = SubsetMatching {
            matched_subset: vec![None; sets.len()],
            matched_superset: vec![None; sets.len()],
            sets_with_superset: RelSet::new(),
            exhausted_grouping_sets: RelSet::new(),
            predecessor_by_set: vec![0; sets.len()],
        };
        let (mut earlier, mut last_copies) = (RelSet::new(), BTreeMap::new());
        let mut with_key: BTreeMap<usize, RelSet> = BTreeMap::new();
        let mut subsets = Vec::with_capacity(sets.len());
        for (at, set) in sets.iter().enumerate() {
            interrupts::check()?;
            let with_other_keys = with_key.iter().filter(|(key, _)| !set.contains(**key));
            // A duplicate set is chained to its previous copy.
            subsets.push(match last_copies.insert(set, at) {
                Some(copy) => RelSet::single(copy),
                None => with_other_keys.fold(earlier.clone(), |rest, (_, others)| rest.difference(others)),
            });
            matching.augment(at, &subsets);
            earlier.insert(at);
            set.iter().for_each(|key| with_key.entry(key).or_default().insert(at));
        }
        Ok(matching)
    }

    /// Extends the bipartite matching of grouping sets to their subsets, so that the set `start` is matched too. Uses a
    /// breadth-first search for an augmenting path, which may rematch other sets.
    fn augment(&mut self, start: usize, subsets: &[RelSet]) {
        let mut reached = self.exhausted_grouping_sets.clone();
        let mut queue = VecDeque::from([start]);
        while let Some(set) = queue.pop_front() {
            let free = subsets[set].difference(&self.sets_with_superset).iter().next();
            if let Some(free) = free {
                self.predecessor_by_set[free] = set;
                self.apply_augmenting_path(free);
                return;
            }
            for subset in subsets[set].difference(&reached).iter() {
                self.predecessor_by_set[subset] = set;
                queue.extend(self.matched_superset[subset]);
            }
            reached.union_with(&subsets[set]);
        }
        self.exhausted_grouping_sets = reached;
    }

    /// Applies the augmenting path that ends at the unmatched subset `free`. That subset is matched with the set from
    /// which the search reached it. The set's former subset is then matched in the same way, and so on.
    fn apply_augmenting_path(&mut self, free: usize) {
        self.sets_with_superset.insert(free);
        let mut next = Some(free);
        while let Some(subset) = next {
            let set = self.predecessor_by_set[subset];
            self.matched_superset[subset] = Some(set);
            next = self.matched_subset[set].replace(subset);
        }
    }
}
