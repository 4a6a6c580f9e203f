//! `sum`, `avg` and the variance family over `numeric` and `int8`, and the variance family over
//! the smaller integers: exact sums of values and of squares.

use crate::aggregate::{AggState, CombineFnTable, FinalFnTable, InternalState, TransitionFnTable};
use crate::numeric::{Kind, Numeric, power_of_ten};
use crate::{CallContext, Datum};
use redoubt_error::{PgError, PgResult};

/// Sums of integers in 128 bits, which cannot overflow for any number of rows. Squares are summed only for types up to
/// `int4`.
#[derive(Clone, Copy, Default)]
struct IntSums {
    count: i64,
    sum: i128,
    sum_of_squares: i128,
}

impl InternalState for IntSums {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(*self)
    }
}

/// Sums of numerics. NaN and infinities are counted separately, so that an inverse transition can remove them.
#[derive(Clone, Default)]
struct NumericSums {
    count: i64,
    sum: ExactSum,
    /// The sum of squares. Maintained only for variance and standard deviation.
    sum_of_squares: Option<ExactSum>,
    /// The largest scale among the inputs. `count_at_max_scale` counts the inputs of that scale. Together they show
    /// whether removing a row lowers the result's scale.
    max_scale: i32,
    count_at_max_scale: i64,
    nan_count: i64,
    pos_infinity_count: i64,
    neg_infinity_count: i64,
}

impl InternalState for NumericSums {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(self.clone())
    }
}

/// An exact running sum. It is kept as a 128-bit integer, in units of `10^-scale`. Values that do not fit in that
/// integer are added to a separate `Numeric`.
#[derive(Clone, Default)]
struct ExactSum {
    scale: u32,
    scaled_sum: i128,
    overflow_sum: Option<Numeric>,
}

impl ExactSum {
    fn add(&mut self, value: &Numeric, negate: bool) {
        match value.to_scaled_integer() {
            Some((units, scale)) => self.add_scaled(if negate { -units } else { units }, scale),
            None if negate => self.add_overflow(value.clone().negated()),
            None => self.add_overflow(value.clone()),
        }
    }

    fn add_square(&mut self, value: &Numeric, negate: bool) {
        match value.to_scaled_i64().map(i128::from).zip(u32::try_from(2 * value.dscale).ok()) {
            Some((units, scale)) => self.add_scaled(if negate { -units } else { units } * units, scale),
            None => self.add(&value.mul_finite(value), negate),
        }
    }

    /// Adds a scaled integer. If the sum would exceed 128 bits, it starts again from that integer.
    #[inline]
    fn add_scaled(&mut self, units: i128, scale: u32) {
        let common = self.scale.max(scale);
        let raise = |units: i128, from: u32| match common - from {
            0 => Some(units),
            by => units.checked_mul(power_of_ten(by)?),
        };
        match raise(self.scaled_sum, self.scale).and_then(|sum| sum.checked_add(raise(units, scale)?)) {
            Some(sum) => (self.scaled_sum, self.scale) = (sum, common),
            None => {
                self.add_overflow(Numeric::from_scaled_integer(self.scaled_sum, self.scale as i32));
                (self.scaled_sum, self.scale) = (units, scale);
            }
        }
    }

    fn add_overflow(&mut self, value: Numeric) {
        self.overflow_sum = Some(match &self.overflow_sum {
            Some(rest) => rest.add_finite(&value),
            None => value,
        });
    }

    fn to_numeric(&self) -> Numeric {
        let units = Numeric::from_scaled_integer(self.scaled_sum, self.scale as i32);
        match &self.overflow_sum {
            Some(rest) => rest.add_finite(&units),
            None => units,
        }
    }
}

impl NumericSums {
    fn new(with_squares: bool) -> Self {
        NumericSums { sum_of_squares: with_squares.then(ExactSum::default), ..Default::default() }
    }

    fn count_if_non_finite(&mut self, kind: Kind, sign: i64) -> bool {
        match kind {
            Kind::NaN => self.nan_count += sign,
            Kind::PosInf => self.pos_infinity_count += sign,
            Kind::NegInf => self.neg_infinity_count += sign,
            _ => return false,
        }
        true
    }

    #[inline(always)]
    fn add(&mut self, value: &Numeric) {
        // The values of a column usually have the same scale, and fit in 64 bits.
        if value.dscale == self.max_scale
            && value.dscale == self.sum.scale as i32
            && self.sum_of_squares.is_none()
            && let Some(units) = value.to_scaled_i64()
            && let Some(sum) = self.sum.scaled_sum.checked_add(units.into())
        {
            self.sum.scaled_sum = sum;
            self.count += 1;
            self.count_at_max_scale += 1;
        } else {
            self.add_slow_path(value);
        }
    }

    #[inline(never)]
    fn add_slow_path(&mut self, value: &Numeric) {
        if self.count_if_non_finite(value.kind, 1) {
            return;
        }
        if value.dscale > self.max_scale {
            self.max_scale = value.dscale;
            self.count_at_max_scale = 1;
        } else if value.dscale == self.max_scale {
            self.count_at_max_scale += 1;
        }
        self.count += 1;
        self.sum.add(value, false);
        if let Some(squares) = &mut self.sum_of_squares {
            squares.add_square(value, false);
        }
    }

    /// Removes a value from the sums. Returns false if that cannot be done because the result's scale would become
    /// unknown: the value is the only one with the largest scale.
    fn remove(&mut self, value: &Numeric) -> bool {
        if self.count_if_non_finite(value.kind, -1) {
            return true;
        }
        if value.dscale == self.max_scale {
            if self.count_at_max_scale > 1 || self.max_scale == 0 {
                self.count_at_max_scale -= 1;
            } else if self.count == 1 {
                (self.max_scale, self.count_at_max_scale) = (0, 0);
            } else {
                return false;
            }
        }
        self.count -= 1;
        if self.count == 0 {
            self.sum = ExactSum::default();
            self.sum_of_squares = self.sum_of_squares.as_ref().map(|_| ExactSum::default());
            return true;
        }
        self.sum.add(value, true);
        if let Some(squares) = &mut self.sum_of_squares {
            squares.add_square(value, true);
        }
        true
    }

    fn merge(&mut self, other: &Self) {
        self.nan_count += other.nan_count;
        self.pos_infinity_count += other.pos_infinity_count;
        self.neg_infinity_count += other.neg_infinity_count;
        if other.count == 0 {
            return;
        }
        match other.max_scale.cmp(&self.max_scale) {
            std::cmp::Ordering::Greater => {
                (self.max_scale, self.count_at_max_scale) = (other.max_scale, other.count_at_max_scale);
            }
            std::cmp::Ordering::Equal => self.count_at_max_scale += other.count_at_max_scale,
            std::cmp::Ordering::Less => {}
        }
        self.count += other.count;
        self.sum.add(&other.sum.to_numeric(), false);
        if let (Some(mine), Some(theirs)) = (&mut self.sum_of_squares, &other.sum_of_squares) {
            mine.add(&theirs.to_numeric(), false);
        }
    }

    fn total_count(&self) -> i64 {
        self.count + self.nan_count + self.pos_infinity_count + self.neg_infinity_count
    }

    /// Returns the sum, taking NaN and infinite inputs into account, or `None` if there were no rows.
    fn sum(&self) -> Option<Numeric> {
        if self.total_count() == 0 {
            return None;
        }
        Some(if self.nan_count > 0 || (self.pos_infinity_count > 0 && self.neg_infinity_count > 0) {
            Numeric::nan()
        } else if self.pos_infinity_count > 0 {
            Numeric::infinity(false)
        } else if self.neg_infinity_count > 0 {
            Numeric::infinity(true)
        } else {
            let total = self.sum.to_numeric();
            let scale = total.dscale.max(self.max_scale);
            total.with_dscale(scale)
        })
    }
}

fn wrong_state_error() -> PgError {
    PgError::internal("unexpected state of a numeric aggregate")
}

/// The value of an integer argument; `None` for NULL.
fn integer_arg(args: &[Datum]) -> PgResult<Option<i64>> {
    match args.first() {
        Some(Datum::Int8(value)) => Ok(Some(*value)),
        Some(Datum::Int4(value)) => Ok(Some(i64::from(*value))),
        Some(Datum::Int2(value)) => Ok(Some(i64::from(*value))),
        Some(Datum::Null) => Ok(None),
        _ => Err(wrong_state_error()),
    }
}

fn update_int_sums(state: &mut AggState, args: &[Datum], squares: bool, sign: i64) -> PgResult<()> {
    let sums = state.get_or_init(|_| Ok(IntSums::default()))?;
    if let Some(value) = integer_arg(args)? {
        sums.count += sign;
        sums.sum += i128::from(sign) * i128::from(value);
        if squares {
            sums.sum_of_squares += i128::from(sign) * i128::from(value) * i128::from(value);
        }
    }
    Ok(())
}

fn int_accum(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    update_int_sums(state, args, true, 1)
}

fn int_accum_inverse(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    update_int_sums(state, args, true, -1)
}

fn int8_avg_accum(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    update_int_sums(state, args, false, 1)
}

fn int8_avg_accum_inverse(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    update_int_sums(state, args, false, -1)
}

/// Adds a value to an existing state of `sum(int8)` or `avg(int8)`. Returns false if there is no such state yet.
pub(super) fn try_add_int8(state: &mut AggState, value: i64) -> bool {
    let Some(sums) = state.get_mut::<IntSums>() else { return false };
    sums.count += 1;
    sums.sum += i128::from(value);
    true
}

/// Adds a value to an existing state of `sum(numeric)` or `avg(numeric)`. Returns false if there is no such state yet.
pub(super) fn try_add_numeric(state: &mut AggState, value: &Numeric) -> bool {
    state.get_mut::<NumericSums>().map(|sums| sums.add(value)).is_some()
}

fn update_numeric_sums(state: &mut AggState, args: &[Datum], squares: bool) -> PgResult<()> {
    let sums = state.get_or_init(|_| Ok(NumericSums::new(squares)))?;
    match args.first() {
        Some(Datum::Numeric(value)) => sums.add(value),
        Some(Datum::Int8(value)) => sums.add(&Numeric::from(*value)),
        Some(Datum::Null) => {}
        _ => return Err(wrong_state_error()),
    }
    Ok(())
}

fn numeric_accum(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    update_numeric_sums(state, args, true)
}

fn numeric_avg_accum(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    update_numeric_sums(state, args, false)
}

fn numeric_accum_inverse(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    let sums = state.get_or_init(|_| Err::<NumericSums, _>(wrong_state_error()))?;
    let undone = match args.first() {
        Some(Datum::Numeric(value)) => sums.remove(value),
        Some(Datum::Int8(value)) => sums.remove(&Numeric::from(*value)),
        Some(Datum::Null) => true,
        _ => return Err(wrong_state_error()),
    };
    if !undone {
        *state = AggState::Value(Datum::Null);
    }
    Ok(())
}

fn numeric_sum(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    match state.get::<NumericSums>().and_then(NumericSums::sum) {
        Some(sum) => sum.check_limits().map(Datum::numeric),
        None => Ok(Datum::Null),
    }
}

fn numeric_avg(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    let Some(sums) = state.get::<NumericSums>() else { return Ok(Datum::Null) };
    match sums.sum() {
        Some(sum) => sum.check_limits()?.divide(&Numeric::from(sums.count.max(1))).map(Datum::numeric),
        None => Ok(Datum::Null),
    }
}

fn int_sum(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    Ok(match state.get::<IntSums>() {
        Some(sums) if sums.count > 0 => Datum::numeric(Numeric::from(sums.sum)),
        _ => Datum::Null,
    })
}

fn int_avg(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    match state.get::<IntSums>() {
        Some(sums) if sums.count > 0 => {
            Numeric::from(sums.sum).divide(&Numeric::from(sums.count)).map(Datum::numeric)
        }
        _ => Ok(Datum::Null),
    }
}

/// Selects the statistic to compute: the variance or its square root, the standard deviation (`takes_square_root`), of
/// either a sample or a population.
#[derive(Clone, Copy)]
struct VarianceKind {
    sample: bool,
    takes_square_root: bool,
}

/// Computes `(n * sum(x^2) - sum(x)^2) / (n * (n - 1))`, with `n^2` as the divisor for a population, and takes the
/// square root for a standard deviation.
fn variance_or_stddev(count: i64, sum: &Numeric, squares: &Numeric, kind: VarianceKind) -> PgResult<Datum> {
    let n = Numeric::from(count);
    let numerator = n.mul_finite(squares).sub_finite(&sum.mul_finite(sum));
    if numerator.signum() <= 0 {
        return Ok(Datum::numeric(Numeric::zero()));
    }
    let other = Numeric::from(if kind.sample { count - 1 } else { count });
    let divisor = n.mul_finite(&other);
    let scale = numerator.quotient_scale(&divisor);
    let variance = numerator.div_finite(&divisor, scale, true)?;
    let result = if kind.takes_square_root { variance.sqrt_rounded(scale)? } else { variance };
    result.check_limits().map(Datum::numeric)
}

fn numeric_variance_final(state: &AggState, kind: VarianceKind) -> PgResult<Datum> {
    let Some(sums) = state.get::<NumericSums>() else { return Ok(Datum::Null) };
    let count = sums.total_count();
    if count == 0 || (kind.sample && count <= 1) {
        return Ok(Datum::Null);
    }
    if count != sums.count {
        return Ok(Datum::numeric(Numeric::nan()));
    }
    let squares = sums.sum_of_squares.as_ref().ok_or_else(wrong_state_error)?.to_numeric();
    let sum = sums.sum.to_numeric();
    let scale = sum.dscale.max(sums.max_scale);
    variance_or_stddev(count, &sum.with_dscale(scale), &squares.with_dscale(2 * scale), kind)
}

fn int_variance_final(state: &AggState, kind: VarianceKind) -> PgResult<Datum> {
    match state.get::<IntSums>() {
        Some(sums) if sums.count > i64::from(kind.sample) => variance_or_stddev(
            sums.count,
            &Numeric::from(sums.sum),
            &Numeric::from(sums.sum_of_squares),
            kind,
        ),
        _ => Ok(Datum::Null),
    }
}

macro_rules! spread_finals {
    ($($name:ident = $core:ident, $sample:literal, $root:literal;)*) => {$(
        fn $name(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
            $core(state, VarianceKind { sample: $sample, takes_square_root: $root })
        }
    )*};
}

spread_finals! {
    numeric_var_samp = numeric_variance_final, true, false;
    numeric_stddev_samp = numeric_variance_final, true, true;
    numeric_var_pop = numeric_variance_final, false, false;
    numeric_stddev_pop = numeric_variance_final, false, true;
    int_var_samp = int_variance_final, true, false;
    int_stddev_samp = int_variance_final, true, true;
    int_var_pop = int_variance_final, false, false;
    int_stddev_pop = int_variance_final, false, true;
}

fn numeric_combine(_: &CallContext<'_>, state: &mut AggState, other: &AggState) -> PgResult<()> {
    let Some(theirs) = other.get::<NumericSums>() else { return Ok(()) };
    let mine = state.get_or_init(|_| Ok(NumericSums::new(theirs.sum_of_squares.is_some())))?;
    mine.merge(theirs);
    Ok(())
}

fn int_combine(_: &CallContext<'_>, state: &mut AggState, other: &AggState) -> PgResult<()> {
    let Some(theirs) = other.get::<IntSums>() else { return Ok(()) };
    let mine = state.get_or_init(|_| Ok(IntSums::default()))?;
    mine.count += theirs.count;
    mine.sum += theirs.sum;
    mine.sum_of_squares += theirs.sum_of_squares;
    Ok(())
}

pub(crate) static TRANSITION_FNS: TransitionFnTable = &[
    ("int2_accum", int_accum),
    ("int4_accum", int_accum),
    ("int2_accum_inv", int_accum_inverse),
    ("int4_accum_inv", int_accum_inverse),
    ("int8_avg_accum", int8_avg_accum),
    ("int8_avg_accum_inv", int8_avg_accum_inverse),
    ("int8_accum", numeric_accum),
    ("int8_accum_inv", numeric_accum_inverse),
    ("numeric_accum", numeric_accum),
    ("numeric_avg_accum", numeric_avg_accum),
    ("numeric_accum_inv", numeric_accum_inverse),
];

pub(crate) static FINAL_FNS: FinalFnTable = &[
    ("numeric_sum", numeric_sum),
    ("numeric_avg", numeric_avg),
    ("numeric_var_samp", numeric_var_samp),
    ("numeric_stddev_samp", numeric_stddev_samp),
    ("numeric_var_pop", numeric_var_pop),
    ("numeric_stddev_pop", numeric_stddev_pop),
    ("numeric_poly_sum", int_sum),
    ("numeric_poly_avg", int_avg),
    ("numeric_poly_var_samp", int_var_samp),
    ("numeric_poly_stddev_samp", int_stddev_samp),
    ("numeric_poly_var_pop", int_var_pop),
    ("numeric_poly_stddev_pop", int_stddev_pop),
];

pub(crate) static COMBINE_FNS: CombineFnTable = &[
    ("numeric_combine", numeric_combine),
    ("numeric_avg_combine", numeric_combine),
    ("numeric_poly_combine", int_combine),
    ("int8_avg_combine", int_combine),
];
