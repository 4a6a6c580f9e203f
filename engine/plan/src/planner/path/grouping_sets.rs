//! Decides which grouping sets are computed from sorted rows, and which in hash tables.
//!
//! A *chain* is a list of nested grouping sets, which one sort can serve. The input is read once, in the order of the
//! first chain unless that chain is hashed. Hash tables are filled during that pass, and each further sorted chain
//! costs a sort. Chains are hashed only as long as their tables are expected to fit in memory together.

mod chains;

use super::grouping::{aggregate_costs, are_groups_hashable};
use super::order::DISABLE_COST;
use crate::aggregate::AggStrategy;
use crate::builder::Builder;
use crate::planner::estimate::cost::{self, Cost};
use crate::planner::level::LevelPlanner;
use crate::planner::path::{self, AggregateSpec, Path, PathKey, PathKind};
use chains::{GroupingSetChain, divide_into_chains};
use redoubt_analyze::query::{Query, SortGroup, TargetEntry};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use std::rc::Rc;

/// One way to compute all grouping sets, by dividing them into sorted passes and hash tables.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupingPasses {
    pub sorted_chains: Vec<GroupingSetChain>,
    /// The hashed sets, as (set number, keys).
    pub hashed_sets: Vec<(usize, Vec<usize>)>,
    /// The ordering operator of each key.
    pub sort_operators: Vec<Oid>,
}

impl GroupingPasses {
    /// Returns the passes that compute every grouping set with sortable keys by sorting, instead of hashing.
    fn for_sorted_grouping(query: &Query) -> PgResult<GroupingPasses> {
        let sets = query.grouping_sets.as_deref().unwrap_or_default();
        let sort_operators = Vec::from_iter(query.group_by.iter().map(|key| key.sort_operator));
        let (sortable, others): (Vec<usize>, Vec<usize>) =
            (0..sets.len()).partition(|set| sets[*set].iter().all(|key| sort_operators[*key] != 0));
        let as_key = |sort: &SortGroup| query.group_by.iter().position(|key| key.target == sort.target);
        let sorted_chains =
            divide_into_chains(sets, sortable, &Vec::from_iter(query.sort.iter().map_while(as_key)))?;
        let hashed_sets = others.into_iter().map(|set| (set, sets[set].clone())).collect();
        Ok(GroupingPasses { sorted_chains, hashed_sets, sort_operators })
    }

    /// Returns a copy in which the chosen chains of grouping sets are hashed instead of sorted. (In a chain, each set
    /// contains the next.) Empty sets need neither a hash table nor an order.
    fn with_grouping_set_chains_hashed(&self, chosen: impl Iterator<Item = usize>) -> GroupingPasses {
        let mut passes = self.clone();
        for at in chosen {
            let chain = &mut passes.sorted_chains[at];
            let keys = std::mem::take(&mut chain.keys);
            let sets = chain.set_numbers_and_key_counts.extract_if(.., |(_, width)| *width > 0);
            passes.hashed_sets.extend(sets.map(|(set, width)| (set, keys[..width].to_vec())));
        }
        passes.sorted_chains.retain(|chain| !chain.set_numbers_and_key_counts.is_empty());
        passes
    }

    /// The keys that the input must be sorted by.
    fn input_sort_keys(&self) -> &[usize] {
        self.sorted_chains.first().map_or(&[][..], |chain| &chain.keys[..])
    }

    fn strategy(&self) -> AggStrategy {
        match (self.sorted_chains.is_empty(), self.hashed_sets.is_empty()) {
            (true, _) => AggStrategy::Hashed,
            (false, false) => AggStrategy::Mixed,
            (false, true) if self.input_sort_keys().is_empty() => AggStrategy::Plain,
            (false, true) => AggStrategy::Sorted,
        }
    }
}

/// Returns the input order that lets a query with grouping sets skip its first sort.
pub(super) fn grouping_input_order(query: &Query) -> PgResult<Vec<SortGroup>> {
    Ok(match query.grouping_sets {
        Some(_) => group_keys_at(query, GroupingPasses::for_sorted_grouping(query)?.input_sort_keys()),
        None => query.group_by.clone(),
    })
}

fn group_keys_at(query: &Query, keys: &[usize]) -> Vec<SortGroup> {
    keys.iter().map(|key| query.group_by[*key]).collect()
}

impl LevelPlanner<'_, '_> {
    /// Returns the paths that compute the grouping sets. `targets` is the query's target list as it is below the
    /// grouping.
    pub(super) fn grouping_sets_paths(
        &mut self,
        paths: &[Rc<Path>],
        spec: &AggregateSpec,
        targets: &[TargetEntry],
    ) -> PgResult<Vec<Rc<Path>>> {
        let Some(cheapest) = path::cheapest_total(paths) else { return Ok(paths.to_vec()) };
        let all_sorted = GroupingPasses::for_sorted_grouping(&self.query)?;
        let first_keys = group_keys_at(&self.query, all_sorted.input_sort_keys());
        let order = self.path_keys(&first_keys, targets)?.unwrap_or_default();
        let mut groups = Vec::new();
        for set in spec.grouping_set_keys.iter().flatten() {
            let keys = Vec::from_iter(set.iter().map(|key| spec.keys[*key].expr.clone()));
            groups.push(self.estimate_groups(&keys, cheapest.rows)?);
        }
        let room = max_hashed_groups(self.builder, spec, cheapest)
            - all_sorted.hashed_sets.iter().map(|(set, _)| groups[*set]).sum::<f64>();
        let hashable = self.hashable_rollup_chains(&all_sorted, spec, targets, &groups)?;

        let further = Vec::from_iter(hashable.iter().copied().filter(|(at, _)| *at > 0));
        let mut mixed =
            all_sorted.with_grouping_set_chains_hashed(choose_chains_to_hash(further, room).into_iter());
        mixed.hashed_sets.reverse();
        let mut ways = Vec::new();
        for input in self.ordered_paths(paths, &order, 0.0)? {
            if mixed.sorted_chains.len() < all_sorted.sorted_chains.len() {
                ways.push((input.clone(), mixed.clone()));
            }
            ways.push((input, all_sorted.clone()));
        }
        let count = all_sorted.sorted_chains.len();
        if !path::order_satisfies(&cheapest.order, &order)
            && choose_chains_to_hash(hashable, room).len() == count
        {
            ways.push((cheapest.clone(), all_sorted.with_grouping_set_chains_hashed(0..count)));
        }
        let mut result = Vec::new();
        for (input, passes) in ways {
            let spec = Rc::new(AggregateSpec { passes, ..spec.clone() });
            let (cost, order) = (
                grouping_passes_cost(self.builder, &input, &spec, &groups)?,
                self.grouping_output_order(&spec)?,
            );
            let kind = PathKind::Aggregate {
                input: input.clone(),
                spec: spec.clone(),
                strategy: spec.passes.strategy(),
            };
            self.add_path(&mut result, Path { order, ..self.grouped_path(kind, &input, &spec, cost)? });
        }
        Ok(result)
    }

    /// Returns the chains of nested grouping sets that may be hashed, each with its number of groups.
    fn hashable_rollup_chains(
        &self,
        passes: &GroupingPasses,
        spec: &AggregateSpec,
        targets: &[TargetEntry],
        groups: &[f64],
    ) -> PgResult<Vec<(usize, f64)>> {
        // An aggregate with DISTINCT or ORDER BY would need a sort for each group in the hash table.
        let sorts = spec.calls.iter().any(|call| call.distinct || !call.order_by.is_empty());
        let mut found = Vec::new();
        for (at, chain) in passes.sorted_chains.iter().enumerate() {
            if !sorts && are_groups_hashable(self.builder, &group_keys_at(&self.query, &chain.keys), targets)?
            {
                found.push((
                    at,
                    chain.set_numbers_and_key_counts.iter().map(|(set, _)| groups[*set]).sum::<f64>(),
                ));
            }
        }
        Ok(found)
    }

    /// Returns the output order of a grouping with grouping sets. If the sets are nested and computed from one sort,
    /// each subtotal row follows the groups that it covers. The output is then sorted by the grouping keys, provided
    /// that they sort NULLs last.
    fn grouping_output_order(&mut self, spec: &AggregateSpec) -> PgResult<Vec<PathKey>> {
        let mut order = Vec::new();
        let ([chain], []) = (&spec.passes.sorted_chains[..], &spec.passes.hashed_sets[..]) else {
            return Ok(order);
        };
        let in_all_sets = chain.set_numbers_and_key_counts.last().map_or(0, |(_, width)| *width);
        for (at, &number) in chain.keys.iter().enumerate() {
            let (key, column) =
                (self.query.group_by[number], self.builder.computed_var(spec.output_rt_index, number));
            match self.path_key(&column, &key)? {
                Some(own) if at < in_all_sets || !key.nulls_first => order.push(own),
                _ => break,
            }
        }
        Ok(order)
    }
}

/// Returns the number of groups that fit in the memory for hash tables. It is unlimited if sorts are disabled, and
/// the tables then spill.
fn max_hashed_groups(builder: &Builder<'_>, spec: &AggregateSpec, input: &Path) -> f64 {
    const HASH_ENTRY_BYTES: f64 = 56.0;
    let settings = builder.ctx.settings;
    let group_bytes =
        HASH_ENTRY_BYTES + f64::from(input.width) + (spec.calls.len() * size_of::<Datum>()) as f64;
    let memory_bytes = settings.work_mem_kb as f64 * 1024.0 * settings.hash_mem_multiplier;
    if settings.enable_sort { memory_bytes / group_bytes } else { f64::INFINITY }
}

fn grouping_passes_cost(
    builder: &Builder<'_>,
    input: &Path,
    spec: &AggregateSpec,
    groups: &[f64],
) -> PgResult<Cost> {
    let (settings, costs, passes) = (builder.ctx.settings, aggregate_costs(builder, spec)?, &spec.passes);
    let added = |strategy: AggStrategy, keys: &[usize], groups: f64| {
        let rows = (input, f64::from(input.width));
        cost::aggregate_cost(settings, strategy, &costs, keys.len(), groups, rows).total - input.total_cost
    };
    let sorts = passes.sorted_chains.len().saturating_sub(1);
    let mut total =
        input.total_cost + sorts as f64 * cost::sort_cost(settings, input.rows, input.width, 0.0).total;
    for chain in &passes.sorted_chains {
        total += added(
            AggStrategy::Sorted,
            &chain.keys,
            chain.set_numbers_and_key_counts.iter().map(|(set, _)| groups[*set]).sum(),
        );
    }
    for (set, keys) in &passes.hashed_sets {
        total += added(AggStrategy::Hashed, keys, groups[*set]);
    }
    let startup = match passes.input_sort_keys() {
        [] => total - settings.cpu_tuple_cost * groups.iter().sum::<f64>(),
        _ => input.startup_cost,
    };
    let disabled = usize::from(!settings.enable_hashagg) * passes.hashed_sets.len()
        + usize::from(!settings.enable_sort) * sorts;
    let penalty = DISABLE_COST * disabled as f64;
    Ok(Cost { startup: startup + penalty, total: total + penalty })
}

/// Selects the chains of nested grouping sets to hash. Together they may have at most `room` groups. Each hashed chain
/// saves one sort, so the smallest are chosen first.
fn choose_chains_to_hash(mut chains: Vec<(usize, f64)>, mut room: f64) -> Vec<usize> {
    chains.sort_by(|a, b| a.1.total_cmp(&b.1));
    let mut taken = Vec::from_iter(chains.into_iter().map_while(|(at, groups)| {
        room -= groups;
        (room >= 0.0).then_some(at)
    }));
    taken.sort_unstable();
    taken
}
