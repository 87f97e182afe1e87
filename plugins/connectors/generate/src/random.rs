//! Random numbers by SplitMix64. The algorithm is fixed here, so that a seed gives the same records in every release.

/// The random numbers of one record.
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64, index: u64) -> Self {
        Self(Self(Self(seed).bits() ^ index).bits())
    }

    pub(crate) fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number from `least` to `greatest`, both included.
    pub(crate) fn between(&mut self, least: i64, greatest: i64) -> i64 {
        let choices = u128::from(greatest.abs_diff(least)) + 1;
        least.wrapping_add_unsigned(((u128::from(self.bits()) * choices) >> 64) as u64)
    }

    /// Returns a number from 0 on and below 1.
    pub(crate) fn fraction(&mut self) -> f64 {
        (self.bits() >> 11) as f64 / (1_u64 << 53) as f64
    }
}
