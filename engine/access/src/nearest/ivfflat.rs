//! IVFFlat indexes. Each row is stored in the list of its nearest centre, and the centres are computed with k-means.

use super::{DUMMY_TID, NearestSearchRound, SortableDistance, VectorIndex};
use crate::tuple::Tid;
use redoubt_error::PgResult;
use redoubt_functions::extension::{CoordinateCodec, VectorOperatorClass};
use redoubt_functions::interrupts;
use redoubt_functions::random::Prng;

// The first byte of a key, which gives the kind of entry.
const CENTRE_KEY_TAG: u8 = b'C';
pub(super) const LIST_MEMBER_KEY_TAG: u8 = b'L';

/// The number of the IVFFlat list that holds the rows inserted while the index had no centres. Every search reads this
/// list.
const UNASSIGNED_LIST: usize = 0xffff;
const SAMPLES_PER_LIST: usize = 50;
const KMEANS_ITERATIONS: usize = 10;

impl VectorIndex {
    /// Computes and stores up to `lists` centres for a new index, from a sample of the keys that it will hold.
    ///
    /// # Errors
    /// Same as [`VectorIndex::insert`], or an error from `keys`.
    pub fn train(&mut self, lists: usize, keys: impl Iterator<Item = PgResult<Vec<u8>>>) -> PgResult<()> {
        let Some(CoordinateCodec { decode, encode }) = self.class.format.coordinates else { return Ok(()) };
        let (mut sample, mut random) = (Vec::new(), Prng::from_seed(0));
        for (seen, key) in (1..).zip(keys) {
            // Shuffle all keys incrementally, keeping only the start of the result.
            let (key, place, last) = (key?, (random.next_u64() % seen) as usize, sample.len());
            sample.push(encode(&normalize_if_needed(self.class, decode(&key))));
            sample.swap(place.min(last), last);
            sample.truncate((self.cache_bytes / key.len()).clamp(lists, lists * SAMPLES_PER_LIST));
        }
        let mut centres = sample[..lists.min(sample.len())].to_vec();
        for _ in 0..KMEANS_ITERATIONS {
            let mut members = vec![Vec::new(); centres.len()];
            for vector in &sample {
                members[nearest_centres(self.class, &centres, vector, 1)?[0]].push(vector);
            }
            for (centre, members) in
                centres.iter_mut().zip(members).filter(|(_, members)| !members.is_empty())
            {
                let mut mean = vec![0.0; decode(centre).len()];
                for member in &members {
                    mean.iter_mut()
                        .zip(decode(member))
                        .for_each(|(sum, number)| *sum += number / members.len() as f32);
                }
                *centre = encode(&normalize_if_needed(self.class, mean));
            }
        }
        centres.iter().enumerate().try_for_each(|(list, centre)| {
            self.write_vector(&list_key(CENTRE_KEY_TAG, list), DUMMY_TID, centre)
        })
    }

    pub(super) fn add_to_nearest_list(&mut self, bytes: &[u8], row: Tid) -> PgResult<()> {
        let list = self.nearest_lists(bytes, 1)?.pop().unwrap_or(UNASSIGNED_LIST);
        self.write_vector(
            &[&list_key(LIST_MEMBER_KEY_TAG, list)[..], &row.block.to_be_bytes(), &row.slot.to_be_bytes()]
                .concat(),
            row,
            bytes,
        )
    }

    /// Adds the rows of the `probes` IVFFlat lists nearest to `query` to `round`. Returns true if the index has fewer
    /// lists than `probes`.
    pub(super) fn scan_nearest_lists(
        &mut self,
        query: &[u8],
        probes: usize,
        round: &mut NearestSearchRound,
    ) -> PgResult<bool> {
        let lists = self.nearest_lists(query, probes)?;
        for list in lists.iter().chain(&[UNASSIGNED_LIST]) {
            self.read_vectors(&list_key(LIST_MEMBER_KEY_TAG, *list), |_, row, vector| {
                SortableDistance::between(self.class, vector, query)
                    .map(|distance| round.add_candidate(distance, row))
            })?;
        }
        Ok(lists.len() < probes)
    }

    fn nearest_lists(&mut self, vector: &[u8], count: usize) -> PgResult<Vec<usize>> {
        if self.list_centres.is_none() {
            let mut centres = Vec::new();
            self.read_vectors(&[CENTRE_KEY_TAG], |_, _, centre| {
                centres.push(centre.to_vec());
                Ok(())
            })?;
            self.list_centres = Some(centres);
        }
        nearest_centres(self.class, self.list_centres.as_deref().unwrap_or_default(), vector, count)
    }
}

fn list_key(kind: u8, list: usize) -> [u8; 3] {
    let [high, low] = (list as u16).to_be_bytes();
    [kind, high, low]
}

/// Returns the indexes of the `count` nearest centres, in no particular order.
fn nearest_centres(
    class: &VectorOperatorClass,
    centres: &[Vec<u8>],
    vector: &[u8],
    count: usize,
) -> PgResult<Vec<usize>> {
    interrupts::check()?;
    let distances = centres
        .iter()
        .zip(0..)
        .map(|(centre, list)| Ok((SortableDistance::between(class, centre, vector)?, list)));
    let mut distances: Vec<(SortableDistance, usize)> = distances.collect::<PgResult<_>>()?;
    if count < distances.len() {
        distances.select_nth_unstable(count);
    }
    Ok(distances.into_iter().take(count).map(|(_, list)| list).collect())
}

/// Normalizes a vector to unit length if the operator class clusters vectors by direction.
fn normalize_if_needed(class: &VectorOperatorClass, mut vector: Vec<f32>) -> Vec<f32> {
    let length = vector.iter().map(|number| number * number).sum::<f32>().sqrt();
    if class.clusters_by_direction && length.is_normal() {
        vector.iter_mut().for_each(|number| *number /= length);
    }
    vector
}
