//! Lloyd's k-means algorithm for 3D points, with M as the weight. `geo`'s version supports neither Z nor weights, and
//! cannot be cancelled.

use super::distance_3d::{pair_distance_3d, weighted_mean};
use super::segments::build_rtree;
use crate::model::Coord;
use redoubt_error::PgResult;
use redoubt_functions::interrupts;

use rstar::primitives::GeomWithData;

const MAX_ITERATIONS: usize = 300;

/// Returns a cluster label for each point. Clusters that exceed `radius` are split in two until none does.
pub fn kmeans(points: &[Coord], count: usize, radius: f64) -> PgResult<Vec<usize>> {
    let mut labels = Vec::from_iter(0..points.len());
    let mut pending = partition_into_clusters(points, &labels, count)?;
    while let Some(members) = pending.pop() {
        let center = mean(points, &members);
        if members.iter().any(|member| pair_distance_3d([points[*member], center]) > radius)
            && let halves = partition_into_clusters(points, &members, 2)?
            && halves.len() > 1
        {
            pending.extend(halves);
        } else {
            members.iter().for_each(|member| labels[*member] = members[0]);
        }
    }
    Ok(labels)
}

/// Partitions `members` into at most `count` non-empty clusters.
fn partition_into_clusters(points: &[Coord], members: &[usize], count: usize) -> PgResult<Vec<Vec<usize>>> {
    let position = |at: Coord| [at.x, at.y, at.z];
    let (mut centers, mut groups) = (initial_centers(points, members, count)?, Vec::new());
    for _ in 0..MAX_ITERATIONS {
        let numbered =
            centers.iter().enumerate().map(|(number, at)| GeomWithData::new(position(*at), number));
        let (tree, mut next) = (build_rtree(numbered), vec![Vec::new(); centers.len()]);
        for &member in members {
            interrupts::check()?;
            next[tree.nearest_neighbor(position(points[member])).map_or(0, |found| found.data)].push(member);
        }
        next.retain(|group| !group.is_empty());
        if next == groups {
            break;
        }
        centers = next.iter().map(|group| mean(points, group)).collect();
        groups = next;
    }
    Ok(groups)
}

/// Chooses the initial centers. Each one is the member that is farthest from the centers chosen before it (Gonzalez,
/// 1985).
fn initial_centers(points: &[Coord], members: &[usize], count: usize) -> PgResult<Vec<Coord>> {
    let (mut seeds, mut gaps) =
        (Vec::new(), Vec::from_iter(members.iter().map(|at| (points[*at], f64::MAX))));
    while seeds.len() < count
        && let Some(&(seed, _)) = gaps.iter().filter(|one| one.1 > 0.0).min_by(|a, b| b.1.total_cmp(&a.1))
    {
        interrupts::check()?;
        gaps.iter_mut().for_each(|(at, gap)| *gap = gap.min(pair_distance_3d([*at, seed])));
        seeds.push(seed);
    }
    Ok(seeds)
}

fn mean(points: &[Coord], members: &[usize]) -> Coord {
    weighted_mean(members.iter().map(|at| (points[*at], points[*at].m))).0
}
