//! Overload resolution for functions and operators by argument types (documentation, "Functions" under "Type
//! Conversion"; PostgreSQL's func_select_candidate).

use crate::analyzer::Analyzer;
use crate::types::coerce::CoercionContext;
use redoubt_error::PgResult;
use redoubt_functions::{Oid, types};

/// A candidate function or operator in overload resolution.
#[derive(Clone, Debug)]
pub(crate) struct Candidate<T> {
    /// The declared parameter type for each argument of the call.
    pub arg_types: Vec<Oid>,
    /// The function or operator.
    pub function_or_operator: T,
}

impl Analyzer<'_> {
    /// Keeps the candidates whose parameter types the actual types can be cast to implicitly.
    pub(crate) fn matching_candidates<T>(
        &self,
        actual: &[Oid],
        candidates: Vec<Candidate<T>>,
    ) -> PgResult<Vec<Candidate<T>>> {
        let mut kept = Vec::new();
        for candidate in candidates {
            if self.can_coerce_types(actual, &candidate.arg_types, CoercionContext::Implicit)? {
                kept.push(candidate);
            }
        }
        Ok(kept)
    }

    /// Selects the best of several matching candidates. Returns `None` if the call is ambiguous.
    pub(crate) fn select_candidate<T>(
        &self,
        actual: &[Oid],
        mut candidates: Vec<Candidate<T>>,
    ) -> PgResult<Option<Candidate<T>>> {
        let mut inputs = Vec::with_capacity(actual.len());
        let mut categories = Vec::with_capacity(actual.len());
        for &oid in actual {
            let base = if oid == types::UNKNOWN { oid } else { self.catalog.base_type(oid, -1)?.0 };
            inputs.push(base);
            categories.push(self.type_info(base)?.category);
        }
        let known: Vec<usize> = (0..inputs.len()).filter(|i| inputs[*i] != types::UNKNOWN).collect();

        // Exact matches on known arguments first.
        retain_highest_scoring(&mut candidates, |args| {
            known.iter().filter(|i| args[**i] == inputs[**i]).count()
        });
        if candidates.len() == 1 {
            return Ok(candidates.pop());
        }
        // Then those that accept preferred types where they do not match exactly.
        let mut scores = Vec::with_capacity(candidates.len());
        for candidate in &candidates {
            let mut score = 0;
            for &i in &known {
                let declared = candidate.arg_types[i];
                if declared == inputs[i] {
                    score += 1;
                } else {
                    let info = self.type_info(declared)?;
                    score += usize::from(info.preferred && info.category == categories[i]);
                }
            }
            scores.push(score);
        }
        let mut scores = scores.into_iter();
        retain_highest_scoring(&mut candidates, |_| scores.next().expect("one score for each"));
        if candidates.len() == 1 {
            return Ok(candidates.pop());
        }
        if known.len() == inputs.len() {
            return Ok(None);
        }
        candidates = self.filter_by_type_category(&inputs, candidates)?;
        if candidates.len() == 1 {
            return Ok(candidates.pop());
        }
        let chosen = match self.select_assuming_uniform_arg_type(&inputs, &known, &candidates)? {
            None => self.prefer_vector_overload(&candidates)?,
            chosen => chosen,
        };
        Ok(chosen.map(|at| candidates.swap_remove(at)))
    }

    /// Narrows the candidates by choosing one type category for each argument of unknown type. The string category wins
    /// over all others.
    fn filter_by_type_category<T>(
        &self,
        inputs: &[Oid],
        candidates: Vec<Candidate<T>>,
    ) -> PgResult<Vec<Candidate<T>>> {
        let unknown: Vec<usize> = (0..inputs.len()).filter(|i| inputs[*i] == types::UNKNOWN).collect();
        let mut wanted: Vec<(usize, char, bool)> = Vec::new();
        for &i in &unknown {
            let mut slot: Option<(char, bool)> = None;
            let mut conflict = false;
            for candidate in &candidates {
                let info = self.type_info(candidate.arg_types[i])?;
                slot = match slot {
                    None => Some((info.category, info.preferred)),
                    Some((category, preferred)) if category == info.category => {
                        Some((category, preferred || info.preferred))
                    }
                    Some(_) if info.category == 'S' => Some(('S', info.preferred)),
                    kept => {
                        conflict = true;
                        kept
                    }
                };
            }
            match slot {
                Some((category, _)) if conflict && category != 'S' => return Ok(candidates),
                Some((category, preferred)) => wanted.push((i, category, preferred)),
                None => return Ok(candidates),
            }
        }
        let mut fits = Vec::with_capacity(candidates.len());
        for candidate in &candidates {
            let mut fit = true;
            for (i, category, preferred) in &wanted {
                let info = self.type_info(candidate.arg_types[*i])?;
                fit &= info.category == *category && (!preferred || info.preferred);
            }
            fits.push(fit);
        }
        if !fits.contains(&true) {
            return Ok(candidates);
        }
        Ok(candidates.into_iter().zip(fits).filter(|(_, fit)| *fit).map(|(candidate, _)| candidate).collect())
    }

    /// Selects a candidate by assuming that the arguments of unknown type have the same type as the other arguments.
    /// Applies only if all arguments of known type have one type.
    fn select_assuming_uniform_arg_type<T>(
        &self,
        inputs: &[Oid],
        known: &[usize],
        candidates: &[Candidate<T>],
    ) -> PgResult<Option<usize>> {
        let Some(&first) = known.first() else { return Ok(None) };
        let same = inputs[first];
        if known.iter().any(|i| inputs[*i] != same) {
            return Ok(None);
        }
        let assumed = vec![same; inputs.len()];
        let mut fitting = Vec::new();
        for (at, candidate) in candidates.iter().enumerate() {
            if self.can_coerce_types(&assumed, &candidate.arg_types, CoercionContext::Implicit)? {
                fitting.push(at);
            }
        }
        Ok(if fitting.len() == 1 { fitting.pop() } else { None })
    }

    /// Selects the `vector` overload if the other candidates differ from it only by taking `halfvec` or `sparsevec`.
    /// PostgreSQL has no such step. Earlier Redoubt releases lacked those two overloads, and calls that were
    /// unambiguous then must keep working. Making `vector` a preferred type is no alternative, because it would then
    /// have no common type with `halfvec` or `sparsevec`.
    fn prefer_vector_overload<T>(&self, candidates: &[Candidate<T>]) -> PgResult<Option<usize>> {
        let name = |oid: Oid| self.type_info(oid).map(|info| info.extension.map(|code| code.name));
        let mut fitting = Vec::new();
        'candidates: for (at, candidate) in candidates.iter().enumerate() {
            for (&own, &other) in
                candidates.iter().flat_map(|other| candidate.arg_types.iter().zip(&other.arg_types))
            {
                if own != other
                    && !matches!((name(own)?, name(other)?), (Some("vector"), Some("halfvec" | "sparsevec")))
                {
                    continue 'candidates;
                }
            }
            fitting.push(at);
        }
        Ok(if fitting.len() == 1 { fitting.pop() } else { None })
    }
}

/// Keeps the candidates with the highest score.
fn retain_highest_scoring<T>(candidates: &mut Vec<Candidate<T>>, mut score: impl FnMut(&[Oid]) -> usize) {
    let scores: Vec<usize> = candidates.iter().map(|candidate| score(&candidate.arg_types)).collect();
    let best = scores.iter().copied().max().unwrap_or(0);
    let mut scores = scores.into_iter();
    candidates.retain(|_| scores.next() == Some(best));
}
