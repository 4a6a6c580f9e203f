//! Reading a text or a `numeric` over the same column's value of the row before, which mostly needs no allocation.

use super::*;

impl Values<'_> {
    #[inline]
    pub(super) fn short_text_into(&mut self, tag: u8, to: &mut Datum) -> PgResult<()> {
        let bytes = self.take(usize::from(tag & 0x7f))?;
        match to {
            Datum::Text(old) if old.as_bytes() == bytes => {}
            Datum::Text(old) => *old = text(bytes)?,
            _ => *to = Datum::Text(text(bytes)?),
        }
        Ok(())
    }

    #[inline]
    pub(super) fn numeric_into(&mut self, to: &mut Datum) -> PgResult<()> {
        let bytes = self.long()?;
        if let Datum::Numeric(old) = to
            && let Some(unshared) = Arc::get_mut(old)
        {
            return numeric::decode(bytes, unshared);
        }
        let mut new = Arc::new(redoubt_functions::numeric::Numeric::zero());
        numeric::decode(bytes, Arc::make_mut(&mut new))?;
        *to = Datum::Numeric(new);
        Ok(())
    }

    /// Passes over so many values.
    ///
    /// # Errors
    /// `XX001` when the bytes are damaged.
    #[inline]
    pub fn skip_many(&mut self, count: usize) -> PgResult<()> {
        // A table, because the tags of neighbouring columns defeat branch prediction.
        static LENGTHS: std::sync::LazyLock<[u8; 256]> = std::sync::LazyLock::new(filter::lengths);
        for _ in 0..count {
            let length = match *self.rest {
                [NUMERIC..=EXTENSION, length @ ..0x80, ..] => length + 1,
                [tag, ..] => LENGTHS[usize::from(tag)],
                [] => u8::MAX,
            };
            match self.rest.get(1 + usize::from(length)..) {
                Some(rest) if length <= 0x80 => self.rest = rest,
                _ => self.skip()?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_functions::{PlainEnv, io, types};

    #[test]
    fn values_read_the_same_over_any_other_and_after_any_other() -> PgResult<()> {
        let mut samples = vec![Datum::Null, Datum::Int4(-7)];
        samples.extend([0, 1, 127, 128, 20_000].map(|bytes| Datum::text("x".repeat(bytes))));
        for text in ["0", "0.00", "-1.5", "NaN", "-Infinity", "1e300", &"7".repeat(248), &"7".repeat(300)] {
            samples.push(io::input(types::NUMERIC, -1, text, &PlainEnv::default())?);
        }
        for (first, second) in samples.iter().flat_map(|a| samples.iter().map(move |b| (a, b))) {
            let mut bytes = Vec::new();
            [first, second].into_iter().try_for_each(|value| encode(value, &mut bytes))?;
            for is_shared in [false, true] {
                let mut slot = Values::new(&bytes).read()?;
                let kept = if is_shared { slot.clone() } else { first.clone() };
                let mut values = Values::new(&bytes);
                values.skip_many(1)?;
                values.read_into(&mut slot)?;
                assert_eq!(format!("{kept:?} {slot:?}"), format!("{first:?} {second:?}"));
                assert!(values.skip_many(1).is_err());
            }
        }
        Ok(())
    }
}
