//! Estimates percentiles from counts of similar numbers.

use std::f64::consts::LOG10_2;
use std::fmt;
use std::rc::Rc;

use crate::number::Number;

/// The bits of a floating point number behind those that choose its bucket. So 64 buckets lie between a number and its
/// double, and the middle of a bucket is within 1% of all its numbers.
const LOW_BITS: u32 = 46;

/// Buckets between a number and its double.
const STEPS: f64 = 64.0;

/// The bias of a floating point number's exponent. Numbers beyond the greatest one continue its buckets.
const BIAS: f64 = 1023.0;

/// Most buckets. A histogram that needs more gets buckets of twice the width.
const BUCKETS_MAX: usize = 1024;

/// Numbers that are collected before they are counted.
const RECENT_MAX: usize = 12;

/// Most bytes of a histogram as text, unless numbers come more than millions of times.
pub(crate) const BYTES_MAX: usize = BUCKETS_MAX * 12;

/// Counts numbers in buckets whose width grows with the numbers.
///
/// A clone shares the buckets until they change. To copy them for each record would take long, so each histogram
/// collects some numbers before it counts them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Histogram {
    /// How often the width has been doubled.
    doublings: u32,
    /// Buckets and their counts, in the order of the numbers. The bucket of a negative number is negative.
    buckets: Rc<Vec<(i32, u64)>>,
    /// The buckets of the last numbers, which are not counted yet.
    recent: [i32; RECENT_MAX],
    recent_count: usize,
}

impl Histogram {
    pub(crate) fn add_number(&mut self, number: Number) {
        match number.huge_log2() {
            Some(log2) => self.add_huge(log2, number < Number::default()),
            None => self.add(number.approximate()),
        }
    }

    /// Takes back a number that was added. The buckets keep their width.
    pub(crate) fn remove_number(&mut self, number: Number) {
        self.count_recent();
        let mut alone = Self { doublings: self.doublings, ..Self::default() };
        alone.add_number(number);
        Rc::make_mut(&mut self.buckets).retain_mut(|(bucket, count)| {
            *count -= u64::from(*bucket == alone.recent[0]);
            *count > 0
        });
    }

    pub(crate) fn add(&mut self, number: f64) {
        let bucket = i32::try_from(number.abs().to_bits() >> (LOW_BITS + self.doublings)).unwrap_or(i32::MAX);
        self.add_to(if number < 0.0 { -bucket } else { bucket });
    }

    /// Adds a number that is too great for a floating point number, by its logarithm.
    pub(crate) fn add_huge(&mut self, log2: f64, is_negative: bool) {
        #[expect(clippy::cast_possible_truncation, reason = "a bucket has the numbers up to the next one")]
        let bucket = ((log2.floor() + BIAS + log2.fract().exp2() - 1.0) * STEPS) as i32 >> self.doublings;
        self.add_to(if is_negative { -bucket } else { bucket });
    }

    fn add_to(&mut self, bucket: i32) {
        self.recent[self.recent_count] = bucket;
        self.recent_count += 1;
        if self.recent_count == RECENT_MAX {
            self.count_recent();
        }
    }

    pub(crate) fn merge(&mut self, mut other: Self) {
        self.count_recent();
        other.count_recent();
        while self.doublings < other.doublings {
            self.double();
        }
        while other.doublings < self.doublings {
            other.double();
        }
        self.count(other.buckets.iter().copied());
    }

    /// Returns a histogram that has counted all numbers.
    fn complete(&self) -> Self {
        let mut complete = self.clone();
        complete.count_recent();
        complete
    }

    fn count_recent(&mut self) {
        let (recent, count) = (self.recent, std::mem::take(&mut self.recent_count));
        if count > 0 {
            self.count(recent[..count].iter().map(|bucket| (*bucket, 1)));
        }
    }

    /// Returns an estimate of the number below which `percent` of all numbers lie, or `None` if there are none. It is
    /// a number and a power of ten, which is 0 unless the estimate is too great for a floating point number.
    pub(crate) fn percentile(&self, percent: f64) -> Option<(f64, f64)> {
        let complete = self.complete();
        let buckets = &complete.buckets;
        let total: u64 = buckets.iter().map(|(_, count)| count).sum();
        #[expect(clippy::cast_precision_loss, reason = "an estimate needs no exact rank")]
        let rank = (percent / 100.0 * total as f64).ceil().max(1.0);
        let mut below = 0;
        let found = buckets.iter().find(|(_, count)| {
            below += count;
            #[expect(clippy::cast_precision_loss, reason = "an estimate needs no exact rank")]
            let is_reached = below as f64 >= rank;
            is_reached
        });
        let (bucket, _) = found.or(buckets.last())?;
        Some(complete.middle(*bucket))
    }

    fn middle(&self, bucket: i32) -> (f64, f64) {
        if bucket == 0 {
            return (0.0, 0.0);
        }
        let exponent =
            (f64::from(bucket.unsigned_abs()) + 0.5) * f64::from(self.doublings).exp2() / STEPS - BIAS;
        if exponent >= f64::from(f64::MAX_EXP) {
            let log10 = exponent.floor() * LOG10_2 + (1.0 + exponent.fract()).log10();
            return (f64::from(bucket.signum()) * 10_f64.powf(log10.fract()), log10.floor());
        }
        let start = |bucket: u32| {
            let bits = u64::from(bucket) << (LOW_BITS + self.doublings);
            f64::from_bits(bits.min(f64::MAX.to_bits()))
        };
        let (low, high) = (start(bucket.unsigned_abs()), start(bucket.unsigned_abs() + 1));
        (f64::from(bucket.signum()) * (low + (high - low) / 2.0), 0.0)
    }

    fn count(&mut self, more: impl Iterator<Item = (i32, u64)>) {
        let buckets = Rc::make_mut(&mut self.buckets);
        for (bucket, count) in more {
            match buckets.binary_search_by_key(&bucket, |(bucket, _)| *bucket) {
                Ok(at) => buckets[at].1 += count,
                Err(at) => buckets.insert(at, (bucket, count)),
            }
        }
        while self.buckets.len() > BUCKETS_MAX {
            self.double();
        }
    }

    fn double(&mut self) {
        self.doublings += 1;
        let buckets = Rc::make_mut(&mut self.buckets);
        for (bucket, _) in buckets.iter_mut() {
            *bucket /= 2;
        }
        buckets.dedup_by(|next, kept| {
            let is_same = next.0 == kept.0;
            kept.1 += if is_same { next.1 } else { 0 };
            is_same
        });
    }

    /// Parses what `Display` writes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(',');
        let doublings = parts.next()?.parse().ok().filter(|doublings| *doublings < u64::BITS - LOW_BITS)?;
        let mut last: i32 = 0;
        let bucket = |part: &str| {
            let (distance, count) = part.split_once('*').unwrap_or((part, "1"));
            last = last.checked_add(distance.parse().ok()?)?;
            Some((last, count.parse().ok()?))
        };
        let buckets = parts.map(bucket).collect::<Option<_>>()?;
        Some(Self { doublings, buckets: Rc::new(buckets), ..Self::default() })
    }
}

impl fmt::Display for Histogram {
    /// Writes the distance of each bucket from the one before, and its count if it is not 1: `0,26880*3,1,5*12`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { doublings, buckets, .. } = self.complete();
        write!(f, "{doublings}")?;
        let mut last = 0;
        for (bucket, count) in buckets.iter() {
            write!(f, ",{}", bucket - last)?;
            if *count != 1 {
                write!(f, "*{count}")?;
            }
            last = *bucket;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(numbers: impl IntoIterator<Item = f64>) -> Histogram {
        let mut histogram = Histogram::default();
        numbers.into_iter().for_each(|number| histogram.add(number));
        histogram
    }

    /// Compares percentiles of sorted numbers with the exact ones.
    #[track_caller]
    fn check(numbers: &[f64], error_max: f64) {
        let histogram = histogram(numbers.iter().copied());
        assert!(histogram.complete().buckets.len() <= BUCKETS_MAX);
        for percent in [0.0, 1.0, 25.0, 50.0, 99.0, 99.9, 100.0] {
            let rank = (percent / 100.0 * numbers.len() as f64).ceil().max(1.0) as usize;
            let (exact, estimate) = (numbers[rank - 1], histogram.percentile(percent).unwrap().0);
            assert!(
                (estimate - exact).abs() <= exact.abs() * error_max,
                "{percent}%: {estimate}, not {exact}"
            );
        }
    }

    #[test]
    fn estimates_are_within_one_percent() {
        check(&(1..=60_000).map(f64::from).collect::<Vec<_>>(), 0.01);
        check(&(-5000..=5000).map(|number| f64::from(number) / 7.0).collect::<Vec<_>>(), 0.01);
        check(&[0.0], 0.0);
        check(&[f64::MIN, -1e-300, 3.0, f64::MAX], 0.01);
        assert_eq!(Histogram::default().percentile(50.0), None);
    }

    #[test]
    fn wide_histograms_stay_small() {
        check(&(0..30_000).map(|power| 1.001_f64.powi(power)).collect::<Vec<_>>(), 0.04);
        let all = histogram((-300..300).flat_map(|power| {
            (1..100)
                .flat_map(move |digits| [1.0, -1.0].map(|sign| sign * f64::from(digits) * 10_f64.powi(power)))
        }));
        assert!(all.complete().buckets.len() <= BUCKETS_MAX && all.to_string().len() <= BYTES_MAX, "{all}");
        assert_eq!(all.percentile(0.0).map(|(number, _)| number.is_sign_negative()), Some(true));
    }

    #[test]
    fn histograms_are_merged_and_written() {
        let numbers = |from: i32, to: i32| (from..to).map(|power| 1.01_f64.powi(power));
        let (narrow, wide) = (histogram(numbers(0, 500)), histogram(numbers(-5000, 5000)));
        let all = histogram(numbers(0, 500).chain(numbers(-5000, 5000)));
        for (mut one, other) in [(narrow.clone(), wide.clone()), (wide, narrow)] {
            one.merge(other);
            assert_eq!(one.to_string(), all.to_string());
        }
        assert_eq!(Histogram::parse(&all.to_string()).unwrap().to_string(), all.to_string());
        assert_eq!(histogram([1.0, 1.0, 1.02, -1.0]).to_string(), "0,-65472,130944*2,1");
        for text in ["", "x", "0,", "0,1*x", "18,1"] {
            assert!(Histogram::parse(text).is_none(), "{text}");
        }
    }
}
