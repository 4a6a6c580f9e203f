//! Partitionwise joins. Each input is divided into parts, each of which covers some partitions. Parts whose bounds
//! overlap, directly or through other parts, form one part of the join.

use super::*;
use crate::builder::Builder;
use crate::join::JoinType;
use crate::partition::PartitionColumn;
use crate::planner::conditions::clause::Clause;
use crate::planner::estimate::cost::clamp_rows;
use crate::planner::path::join_search::LegalJoin;
use crate::planner::path::partitionwise::matches_key_equality;

/// The indexes of the left and right parts (groups of partitions) that are joined with each other in a partitionwise
/// join.
type JoinedPartitionGroupIndexes = [Vec<usize>; 2];

impl LevelPlanner<'_, '_> {
    /// Adds the partitionwise join paths of two sets of relations, which join matching partitions separately.
    pub(crate) fn add_partitionwise_join(
        &mut self,
        sets: [&RelSet; 2],
        legal: &LegalJoin,
        clauses: &[Rc<Clause>],
    ) -> PgResult<()> {
        let [Some(left), Some(right)] = sets.map(|set| self.partitioned_rels.get(set).cloned()) else {
            return Ok(());
        };
        let (sides, join, joined) = ([&*left, &*right], legal.join_type(), sets[0].union(sets[1]));
        let groups = group_matching_partitions(
            sides.map(|side| side.parts.len()),
            &overlapping_parts(self.builder, sides, join, clauses)?,
            join,
        );
        if groups.len() < 2 {
            return Ok(());
        }
        let keys = join_partition_keys(sides, &groups, join);
        // Another pair of sets may have made the same parts.
        let is_alike = |known: &&Rc<PartitionwiseRel>| {
            known
                .keys
                .iter()
                .map(|key| (key.rt_index, &key.rel_part_index_by_partition))
                .eq(keys.iter().map(|key| (key.rt_index, &key.rel_part_index_by_partition)))
        };
        let known = self.partitioned_rels.get(&joined).filter(is_alike).cloned();
        let input_rows = |group: &JoinedPartitionGroupIndexes| -> f64 {
            sides
                .iter()
                .zip(group)
                .flat_map(|(side, own)| own.iter().map(|at| side.parts[*at].rel.rows))
                .sum()
        };
        let all_input_rows: f64 = groups.iter().map(input_rows).sum();
        let JoinRel { rows, width, .. } = self.join_rels[&joined];
        let mut parts = Vec::with_capacity(groups.len());
        for (at, group) in groups.iter().enumerate() {
            self.builder.ctx.env.check_interrupts()?;
            let rel = match &known {
                Some(known) => known.parts[at].rel.clone(),
                None => JoinRel {
                    rows: clamp_rows(rows * input_rows(group) / all_input_rows),
                    width,
                    paths: Vec::new(),
                },
            };
            let mut rels =
                [self.combine_parts(&left, &group[0])?, self.combine_parts(&right, &group[1])?, rel];
            self.swap_parts_with_rels([sets[0], sets[1], &joined], &mut rels);
            self.add_paths_in_both_directions(sets[0], sets[1], legal, clauses)?;
            self.swap_parts_with_rels([sets[0], sets[1], &joined], &mut rels);
            let [.., rel] = rels;
            parts.push(PartitionRel { rel, member_tables: Vec::new() });
        }
        let paths = Vec::from_iter(parts.iter().map(|part| &part.rel.paths[..]));
        for path in self.append_paths_over_parts(&paths, rows) {
            let rel = self.join_rels.get_mut(&joined).expect("made before its paths");
            path::add_path(&mut rel.paths, Rc::new(path), self.tuple_fraction > 0.0);
        }
        if known.is_some() || !self.partitioned_rels.contains_key(&joined) {
            self.partitioned_rels.insert(joined, Rc::new(PartitionwiseRel { keys, parts }));
        }
        Ok(())
    }

    /// Temporarily replaces the `join_rels` entries of a join and of its two inputs by their partitionwise parts, so
    /// that the parts can be joined. A second call restores the whole relations.
    fn swap_parts_with_rels(&mut self, sets: [&RelSet; 3], rels: &mut [JoinRel; 3]) {
        for (set, rel) in sets.into_iter().zip(rels) {
            std::mem::swap(self.join_rels.get_mut(set).expect("made before its parts"), rel);
        }
    }

    /// Combines the parts (groups of partitions) of `of` that have the given `numbers` into one relation.
    fn combine_parts(&mut self, of: &PartitionwiseRel, numbers: &[usize]) -> PgResult<JoinRel> {
        let parts = Vec::from_iter(numbers.iter().map(|at| &of.parts[*at]));
        if let [only] = parts[..] {
            return Ok(only.rel.clone());
        }
        let members = Vec::from_iter(parts.iter().flat_map(|part| &part.member_tables).copied());
        if !members.is_empty() {
            return self.rel_for_member_tables(of.keys[0].rt_index, &members);
        }
        let rows = parts.iter().map(|part| part.rel.rows).sum();
        let paths =
            self.append_paths_over_parts(&Vec::from_iter(parts.iter().map(|part| &part.rel.paths[..])), rows);
        Ok(JoinRel { rows, width: parts[0].rel.width, paths: paths.into_iter().map(Rc::new).collect() })
    }
}

/// Returns the pairs of parts (groups of partitions), one from each side of a join, whose rows may match. The list is
/// empty unless the join equates two partition keys.
fn overlapping_parts(
    builder: &Builder<'_>,
    sides: [&PartitionwiseRel; 2],
    join: JoinType,
    clauses: &[Rc<Clause>],
) -> PgResult<Vec<(usize, usize)>> {
    let decides_match =
        |clause: &&Rc<Clause>| matches!(join, JoinType::Inner | JoinType::Semi) || !clause.is_pushed_down;
    let clauses = Vec::from_iter(clauses.iter().filter(decides_match).cloned());
    let part = |key: &FromItemPartitionKey, partition| {
        key.rel_part_index_by_partition[key.info.lookup.partition_position(partition)]
    };
    for left in &sides[0].keys {
        for right in &sides[1].keys {
            if are_keys_equated(builder, left, right, &clauses)?
                && let Some(pairs) = left.info.lookup.overlapping_partition_pairs(&right.info.lookup)
            {
                return Ok(pairs
                    .into_iter()
                    .filter_map(|(a, b)| part(left, a).zip(part(right, b)))
                    .collect());
            }
        }
    }
    Ok(Vec::new())
}

/// Whether two partition keys are compatible, and these clauses equate all their columns.
fn are_keys_equated(
    builder: &Builder<'_>,
    left: &FromItemPartitionKey,
    right: &FromItemPartitionKey,
    clauses: &[Rc<Clause>],
) -> PgResult<bool> {
    let kind = |column: &PartitionColumn| (column.family, column.order().type_oid, column.collation);
    let (one, other) = (&left.info.key, &right.info.key);
    if one.strategy != other.strategy || !one.columns.iter().map(kind).eq(other.columns.iter().map(kind)) {
        return Ok(false);
    }
    let mut equated = vec![false; left.key_exprs.len()];
    for clause in clauses {
        let (Some(equality), Some((a, b))) = (&clause.equality, clause.operands()) else { continue };
        let (a, b) = (strip_relabel(a), strip_relabel(b));
        for (column, pair) in left.key_exprs.iter().zip(&right.key_exprs).enumerate() {
            equated[column] |= (pair == (a, b) || pair == (b, a))
                && matches_key_equality(builder, left, column, equality.operator, clause.collation())?;
        }
    }
    Ok(!equated.contains(&false))
}

/// Groups the left and right parts of a partitionwise join, so that any two parts that may match are in the same group.
/// A part without a match is left out, unless the join preserves its rows. Such a preserved part is added to a
/// neighbouring group. It cannot be joined alone, because the join only null-extends columns that its other side scans.
fn group_matching_partitions(
    counts: [usize; 2],
    pairs: &[(usize, usize)],
    join: JoinType,
) -> Vec<JoinedPartitionGroupIndexes> {
    let mut partners = counts.map(|count| vec![Vec::new(); count]);
    for &(left, right) in pairs {
        partners[0][left].push(right);
        partners[1][right].push(left);
    }
    let (mut group_of, mut groups) = (counts.map(|count| vec![None; count]), Vec::new());
    for first in 0..counts[0] {
        if partners[0][first].is_empty() {
            continue;
        }
        let mut open = vec![(0, first)];
        while let Some((side, part)) = open.pop() {
            group_of[side][part] = Some(groups.len());
            open.extend(partners[side][part].drain(..).map(|partner| (1 - side, partner)));
        }
        groups.push(JoinedPartitionGroupIndexes::default());
    }
    let preserved = [!matches!(join, JoinType::Inner | JoinType::Semi), join == JoinType::Full];
    for (side, group_of) in group_of.into_iter().enumerate() {
        let mut last = 0;
        for (part, own) in
            group_of.into_iter().enumerate().filter(|(_, own)| own.is_some() || preserved[side])
        {
            last = own.unwrap_or(last);
            if let Some(group) = groups.get_mut(last) {
                group[side].push(part);
            }
        }
    }
    groups
}

/// Returns the partition keys of a partitionwise join's result. They are the keys of the sides whose columns the join
/// outputs, with each partition mapped to the part of the join result that contains it.
fn join_partition_keys(
    sides: [&PartitionwiseRel; 2],
    groups: &[JoinedPartitionGroupIndexes],
    join: JoinType,
) -> Vec<FromItemPartitionKey> {
    let delivered = if matches!(join, JoinType::Semi | JoinType::Anti) { 1 } else { 2 };
    let mut keys = Vec::new();
    for (side, input) in sides[..delivered].iter().enumerate() {
        let mut group_of = vec![None; input.parts.len()];
        for (at, group) in groups.iter().enumerate() {
            group[side].iter().for_each(|part| group_of[*part] = Some(at));
        }
        for mut key in input.keys.iter().cloned() {
            key.rel_part_index_by_partition
                .iter_mut()
                .for_each(|part| *part = part.and_then(|part| group_of[part]));
            keys.push(key);
        }
    }
    keys.sort_by_key(|key| key.rt_index);
    keys
}
