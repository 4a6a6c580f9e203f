//! Hierarchical navigable small world graphs, after Malkov and Yashunin.

use super::{Distance, NO_ROW, Nearest, Round, damaged, numbers_of};
use crate::heap::Direction;
use crate::tuple::Tid;
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rustc_hash::FxHashSet;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

// The first byte of a key.
const ENTRANCE: u8 = b'E';
const FINISHED: u8 = b'F';
const LINKS: u8 = b'N';
const ROW: u8 = b'R';
const VECTOR: u8 = b'V';

/// A wider search reads all vectors instead.
const MAX_WIDTH: usize = 20_000;
/// What a cached vector takes besides its numbers.
const CACHED_BYTES: usize = 64;

type Candidate = (Distance, u64);

impl Nearest {
    pub(super) fn add_to_graph(&mut self, bytes: &[u8], row: Tid, m: usize, width: usize) -> PgResult<()> {
        let tree = self.tree.clone();
        let _alone = tree
            .graph_writer
            .try_lock()
            .unwrap_or_else(|| redoubt_buffer::blocking(|| tree.graph_writer.lock()));
        let vector: Vec<f32> = numbers_of(bytes).collect();
        let mut hasher = DefaultHasher::new();
        hasher.write(bytes);
        let mut node = hasher.finish();
        // Rows with one vector share its node, unless a crash or a cancel has left that half linked.
        while self.scan(&key(VECTOR, node, &[])).advance(Direction::Forward)? {
            if tree.contains(&key(FINISHED, node, &[]), NO_ROW)? && *self.vector(node)? == *vector {
                return self.insert_once(&key(ROW, node, &[]), row, &[]);
            }
            node = node.wrapping_add(1);
        }
        self.write_vector(&key(VECTOR, node, &[]), NO_ROW, bytes)?;
        self.link(node, &vector, m, width)?;
        tree.insert(&key(FINISHED, node, &[]), NO_ROW, &[])?;
        tree.insert(&key(ROW, node, &[]), row, &[])
    }

    /// Offers the rows of the `width` nearest nodes. Where the graph leads to fewer, it offers all rows and says so.
    pub(super) fn search_graph(&mut self, query: &[f32], width: usize, round: &mut Round) -> PgResult<bool> {
        let found = if width > MAX_WIDTH { None } else { self.descend(query, 0, width)?.pop() };
        let mut offer = |(distance, node): Candidate| {
            let mut scan = self.scan(&key(ROW, node, &[]));
            while let Some(entry) = scan.next(Direction::Forward)? {
                round.offer(distance, entry.tid);
            }
            Ok(())
        };
        if let Some(found) = found.filter(|found| found.len() == width) {
            return found.into_iter().try_for_each(offer).map(|()| false);
        }
        self.read_vectors(&[VECTOR], |name, _, vector| {
            offer((Distance::between(self.class, vector, query)?, last_number(name)?))
        })?;
        Ok(true)
    }

    /// Gives a new node its links, then links its neighbours to it.
    fn link(&mut self, node: u64, vector: &[f32], m: usize, width: usize) -> PgResult<()> {
        // One node in m reaches the next level.
        let top = (u64::MAX / node.max(1)).ilog(m as u64) as u8;
        let mut levels = Vec::new();
        for (level, candidates) in (0..).zip(self.descend(vector, top, width)?.into_iter().rev()) {
            let neighbours = self.spread(candidates, m)?;
            self.write_links(node, level, None, &neighbours)?;
            levels.push((level, neighbours));
        }
        for (level, neighbours) in &levels {
            let most = if *level == 0 { 2 * m } else { m };
            neighbours.iter().try_for_each(|from| self.add_link(*from, node, *level, most))?;
        }
        if levels.len() <= usize::from(top) {
            self.tree.insert(&[&[ENTRANCE, !top][..], &node.to_be_bytes()].concat(), NO_ROW, &[])?;
        }
        Ok(())
    }

    fn add_link(&mut self, from: u64, to: u64, level: u8, most: usize) -> PgResult<()> {
        let (version, mut links) = self.links(from, level)?;
        links.push(to);
        if links.len() > most {
            let own = self.vector(from)?;
            let candidates = links.iter().map(|node| self.candidate(*node, &own)).collect::<PgResult<_>>()?;
            links = self.spread(candidates, most)?;
        }
        self.write_links(from, level, version, &links)
    }

    /// The nearest candidates that lie in different directions: none is nearer to a chosen one than to the centre.
    fn spread(&mut self, mut candidates: Vec<Candidate>, most: usize) -> PgResult<Vec<u64>> {
        candidates.sort_unstable();
        let mut chosen: Vec<(u64, Arc<[f32]>)> = Vec::new();
        'candidates: for (distance, node) in candidates {
            let vector = self.vector(node)?;
            for (_, other) in &chosen {
                if Distance::between(self.class, &vector, other)? < distance {
                    continue 'candidates;
                }
            }
            chosen.push((node, vector));
            if chosen.len() == most {
                break;
            }
        }
        Ok(chosen.into_iter().map(|(node, _)| node).collect())
    }

    /// The `width` nearest nodes of each level from `top` down, as far as the graph has these levels.
    fn descend(&mut self, query: &[f32], top: u8, width: usize) -> PgResult<Vec<Vec<Candidate>>> {
        let mut scan = self.scan(&[ENTRANCE]);
        let Some(entrance) = scan.next(Direction::Forward)? else { return Ok(Vec::new()) };
        let (mut nearest, mut levels) =
            (vec![self.candidate(last_number(entrance.key)?, query)?], Vec::new());
        for level in (0..=!entrance.key[1]).rev() {
            nearest = self.search_level(query, nearest, level, if level > top { 1 } else { width })?;
            levels.extend((level <= top).then(|| nearest.clone()));
        }
        Ok(levels)
    }

    fn search_level(
        &mut self,
        query: &[f32],
        starts: Vec<Candidate>,
        level: u8,
        width: usize,
    ) -> PgResult<Vec<Candidate>> {
        let mut seen: FxHashSet<u64> = starts.iter().map(|start| start.1).collect();
        let mut open: BinaryHeap<_> = starts.iter().copied().map(Reverse).collect();
        let mut best = BinaryHeap::from(starts);
        while let Some(Reverse(next)) = open.pop().filter(|next| Some(&next.0) <= best.peek()) {
            interrupts::check()?;
            for node in self.links(next.1, level)?.1.into_iter().filter(|node| seen.insert(*node)) {
                let candidate = self.candidate(node, query)?;
                if best.len() < width || Some(&candidate) < best.peek() {
                    open.push(Reverse(candidate));
                    best.push(candidate);
                }
                if best.len() > width {
                    best.pop();
                }
            }
        }
        Ok(best.into_vec())
    }

    fn candidate(&mut self, node: u64, query: &[f32]) -> PgResult<Candidate> {
        Ok((Distance::between(self.class, &self.vector(node)?, query)?, node))
    }

    fn vector(&mut self, node: u64) -> PgResult<Arc<[f32]>> {
        if let Some(known) = self.nodes.get(&node) {
            return Ok(known.clone());
        }
        let mut found: Option<Arc<[f32]>> = None;
        self.read_vectors(&key(VECTOR, node, &[]), |_, _, vector| {
            found = Some(vector.into());
            Ok(())
        })?;
        let vector = found.ok_or_else(damaged)?;
        if self.nodes.len() * (size_of_val(&*vector) + CACHED_BYTES) > self.cache_bytes {
            self.nodes.clear();
        }
        self.nodes.insert(node, vector.clone());
        Ok(vector)
    }

    /// The newest version of a node's links on a level.
    fn links(&self, node: u64, level: u8) -> PgResult<(Option<u64>, Vec<u64>)> {
        let (mut scan, mut newest) = (self.scan(&key(LINKS, node, &[level])), (None, Vec::new()));
        while let Some(entry) = scan.next(Direction::Forward)? {
            newest = (
                Some(last_number(entry.key)?),
                entry.payload.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect(),
            );
        }
        Ok(newest)
    }

    fn write_links(&self, node: u64, level: u8, replaced: Option<u64>, links: &[u64]) -> PgResult<()> {
        let versioned = |version: u64| [&key(LINKS, node, &[level])[..], &version.to_be_bytes()].concat();
        let payload: Vec<u8> = links.iter().flat_map(|link| link.to_be_bytes()).collect();
        self.tree.insert(
            &versioned(replaced.map_or(0, |version| version.wrapping_add(1))),
            NO_ROW,
            &payload,
        )?;
        replaced.map_or(Ok(()), |version| self.tree.remove(&versioned(version), NO_ROW))
    }
}

fn key(kind: u8, node: u64, rest: &[u8]) -> Vec<u8> {
    [&[kind][..], &node.to_be_bytes(), rest].concat()
}

fn last_number(key: &[u8]) -> PgResult<u64> {
    key.last_chunk().copied().map(u64::from_be_bytes).ok_or_else(damaged)
}
