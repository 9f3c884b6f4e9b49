//! As Prometheus: sorts like Go's `sort.Sort`, so that rows that compare equal, or have no consistent order, come out
//! in the same order.
//!
//! Source: Orson Peters, "Pattern-defeating Quicksort", with the constants of Go's package `sort`.

use super::error::QueryError;
use super::limits::Ticker;

/// Up to this length, insertion sort is used.
const INSERTED_MAX: usize = 12;
/// From this length on, the pivot is a median of medians, and almost sorted input is repaired by moving a few items.
const LONG: usize = 50;

/// Sorts `items` by `is_less`, which need not be a consistent order.
pub(crate) fn sort<T>(
    items: &mut [T],
    ticker: &mut Ticker,
    is_less: impl Fn(&T, &T) -> bool,
) -> Result<(), QueryError> {
    let end = items.len();
    let limit = bits(items.len());
    let mut sorter = Sorter { items, is_less, ticker, stopped: None };
    sorter.sort(0, end, limit);
    sorter.stopped.map_or(Ok(()), Err)
}

/// Number of bits of `n`.
fn bits(n: usize) -> u32 {
    usize::BITS - n.leading_zeros()
}

struct Sorter<'a, T, F> {
    items: &'a mut [T],
    is_less: F,
    ticker: &'a mut Ticker,
    /// Set when the query is cancelled. Comparisons are skipped from then on.
    stopped: Option<QueryError>,
}

/// What the choice of a pivot reveals about the items.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hint {
    Unknown,
    Increasing,
    Decreasing,
}

impl<T, F: Fn(&T, &T) -> bool> Sorter<'_, T, F> {
    fn less(&mut self, a: usize, b: usize) -> bool {
        if self.stopped.is_none() {
            self.stopped = self.ticker.tick(1).err();
        }
        self.stopped.is_none() && (self.is_less)(&self.items[a], &self.items[b])
    }

    /// Sorts `a .. b`. Switches to heap sort after `limit` bad pivots.
    fn sort(&mut self, mut a: usize, mut b: usize, mut limit: u32) {
        let mut was_balanced = true;
        let mut was_partitioned = true;
        while self.stopped.is_none() {
            let len = b - a;
            if len <= INSERTED_MAX {
                return self.insert(a, b);
            }
            if limit == 0 {
                return self.heap(a, b);
            }
            if !was_balanced {
                self.break_patterns(a, b);
                limit -= 1;
            }
            let (mut pivot, mut hint) = self.choose_pivot(a, b);
            if hint == Hint::Decreasing {
                self.items[a..b].reverse();
                pivot = b - 1 - (pivot - a);
                hint = Hint::Increasing;
            }
            let seems_sorted = was_balanced && was_partitioned && hint == Hint::Increasing;
            if seems_sorted && self.insert_few(a, b) {
                return;
            }
            // No item here is less than the item before `a`. Items equal to that one are complete.
            if a > 0 && !self.less(a - 1, pivot) {
                a = self.partition_equal(a, b, pivot);
                continue;
            }
            let (mid, is_partitioned) = self.partition(a, b, pivot);
            was_partitioned = is_partitioned;
            let left = mid - a;
            let right = b - mid;
            was_balanced = left.min(right) >= len / 8;
            if left < right {
                self.sort(a, mid, limit);
                a = mid + 1;
            } else {
                self.sort(mid + 1, b, limit);
                b = mid;
            }
        }
    }

    fn insert(&mut self, a: usize, b: usize) {
        for i in a + 1..b {
            self.sink(i, a);
        }
    }

    /// Moves item `at` down, at most to `least`.
    fn sink(&mut self, mut at: usize, least: usize) {
        while at > least && self.less(at, at - 1) {
            self.items.swap(at, at - 1);
            at -= 1;
        }
    }

    fn heap(&mut self, a: usize, b: usize) {
        let len = b - a;
        for root in (0..=(len - 1) / 2).rev() {
            self.sift_down(root, len, a);
        }
        for end in (0..len).rev() {
            self.items.swap(a, a + end);
            self.sift_down(0, end, a);
        }
    }

    fn sift_down(&mut self, mut root: usize, end: usize, first: usize) {
        loop {
            let mut child = 2 * root + 1;
            if child >= end {
                return;
            }
            if child + 1 < end && self.less(first + child, first + child + 1) {
                child += 1;
            }
            if !self.less(first + root, first + child) {
                return;
            }
            self.items.swap(first + root, first + child);
            root = child;
        }
    }

    /// Moves items less than the pivot before it and the others behind it. Returns the position of the pivot, and
    /// whether the items were partitioned already.
    fn partition(&mut self, a: usize, b: usize, pivot: usize) -> (usize, bool) {
        self.items.swap(a, pivot);
        let mut i = a + 1;
        let mut j = b - 1;
        let mut is_partitioned = true;
        loop {
            while i <= j && self.less(i, a) {
                i += 1;
            }
            while i <= j && !self.less(j, a) {
                j -= 1;
            }
            if i > j {
                break;
            }
            is_partitioned = false;
            self.items.swap(i, j);
            (i, j) = (i + 1, j - 1);
        }
        self.items.swap(j, a);
        (j, is_partitioned)
    }

    /// Moves items equal to the pivot before the greater ones. Returns the start of the latter.
    fn partition_equal(&mut self, a: usize, b: usize, pivot: usize) -> usize {
        self.items.swap(a, pivot);
        let mut i = a + 1;
        let mut j = b - 1;
        loop {
            while i <= j && !self.less(a, i) {
                i += 1;
            }
            while i <= j && self.less(a, j) {
                j -= 1;
            }
            if i > j {
                return i;
            }
            self.items.swap(i, j);
            (i, j) = (i + 1, j - 1);
        }
    }

    /// Moves a few items that are out of order. Returns whether all are sorted then.
    fn insert_few(&mut self, a: usize, b: usize) -> bool {
        let mut i = a + 1;
        for _ in 0..5 {
            while i < b && !self.less(i, i - 1) {
                i += 1;
            }
            if i == b {
                return true;
            }
            if b - a < LONG {
                return false;
            }
            self.items.swap(i, i - 1);
            if i - a >= 2 {
                self.sink(i - 1, 0);
            }
            if b - i >= 2 {
                let mut at = i + 1;
                while at < b && self.less(at, at - 1) {
                    self.items.swap(at, at - 1);
                    at += 1;
                }
            }
        }
        false
    }

    /// Swaps some items near the middle, at positions derived from the length only.
    fn break_patterns(&mut self, a: usize, b: usize) {
        let len = b - a;
        if len < 8 {
            return;
        }
        let mut random = len as u64;
        let mask = (1u64 << bits(len)) - 1;
        let middle = a + len / 4 * 2;
        for i in 0..3 {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            let mut other = (random & mask) as usize;
            if other >= len {
                other -= len;
            }
            self.items.swap(middle - 1 + i, a + other);
        }
    }

    /// Returns the position of a median, and what the search revealed.
    fn choose_pivot(&mut self, a: usize, b: usize) -> (usize, Hint) {
        let quarter = (b - a) / 4;
        let mut swaps = 0;
        let mut candidates = [1, 2, 3].map(|n| a + quarter * n);
        let mut pivot = candidates[1];
        if b - a >= 8 {
            if b - a >= LONG {
                candidates = candidates.map(|at| self.median([at - 1, at, at + 1], &mut swaps));
            }
            pivot = self.median(candidates, &mut swaps);
        }
        let hint = match swaps {
            0 => Hint::Increasing,
            12 => Hint::Decreasing,
            _ => Hint::Unknown,
        };
        (pivot, hint)
    }

    fn median(&mut self, [mut a, mut b, mut c]: [usize; 3], swaps: &mut u32) -> usize {
        let mut order = |sorter: &mut Self, a: &mut usize, b: &mut usize| {
            if sorter.less(*b, *a) {
                std::mem::swap(a, b);
                *swaps += 1;
            }
        };
        order(self, &mut a, &mut b);
        order(self, &mut b, &mut c);
        order(self, &mut a, &mut b);
        b
    }
}

#[cfg(test)]
mod tests {
    use super::super::limits::Interrupt;
    use super::*;

    /// Number of items, pattern, and checksums over the order that Go 1.26 gives: with a proper order, and with zero
    /// as an item without order.
    const SORTED: &[(u32, u32, u64, u64)] = &[
        (2, 0, 0x89cd_3129_1d2a_efa4, 0x89cd_3129_1d2a_efa4),
        (2, 1, 0x08cd_4c29_d1e4_7d34, 0x08cd_4c29_d1e4_7d34),
        (2, 2, 0x08cd_4c29_d1e4_7d34, 0x08cd_4c29_d1e4_7d34),
        (2, 3, 0x08cd_4c29_d1e4_7d34, 0x08cd_4c29_d1e4_7d34),
        (2, 4, 0x89cd_3129_1d2a_efa4, 0x89cd_3129_1d2a_efa4),
        (2, 5, 0x08cd_4c29_d1e4_7d34, 0x08cd_4c29_d1e4_7d34),
        (7, 0, 0xded0_bea4_62c4_54a2, 0xded0_bea4_62c4_54a2),
        (7, 1, 0x56c3_3a4c_08ea_3642, 0x56c3_3a4c_08ea_3642),
        (7, 2, 0xae7a_689b_c2e9_f352, 0xae7a_689b_c2e9_f352),
        (7, 3, 0x3bea_64da_a009_9262, 0x3bea_64da_a009_9262),
        (7, 4, 0x9217_f8f4_0d72_95a2, 0x9217_f8f4_0d72_95a2),
        (7, 5, 0xf83e_1dcb_7dec_e8a2, 0xf83e_1dcb_7dec_e8a2),
        (12, 0, 0x3830_5785_d71b_7335, 0x3830_5785_d71b_7335),
        (12, 1, 0xa93e_4dca_1aae_ea85, 0xa93e_4dca_1aae_ea85),
        (12, 2, 0xe554_8887_2730_8865, 0xe554_8887_2730_8865),
        (12, 3, 0xbfa3_8492_86cf_f465, 0xbfa3_8492_86cf_f465),
        (12, 4, 0xb448_b667_a84b_1a15, 0x225c_0e44_78e4_5a75),
        (12, 5, 0xa2bc_436a_5c5a_17d5, 0xa2bc_436a_5c5a_17d5),
        (13, 0, 0xa3bd_5f9c_e8c7_fa09, 0x7839_2a56_910b_9da9),
        (13, 1, 0xf3e9_330e_afde_7fb9, 0xf3e9_330e_afde_7fb9),
        (13, 2, 0xe6fe_cf7c_5a67_5f79, 0xe6fe_cf7c_5a67_5f79),
        (13, 3, 0x0a95_e897_b6b1_47e9, 0x0a95_e897_b6b1_47e9),
        (13, 4, 0xfc9a_fe2f_7c02_3149, 0x6285_6263_b874_b979),
        (13, 5, 0xef21_a591_7f40_6239, 0x19d4_90e7_0f80_b249),
        (40, 0, 0x83bd_ef08_6447_34b5, 0xbef2_54f9_2fbc_9595),
        (40, 1, 0xe99f_1adb_bc3f_4bc5, 0xe99f_1adb_bc3f_4bc5),
        (40, 2, 0xf60d_ecec_e00f_7b25, 0xf60d_ecec_e00f_7b25),
        (40, 3, 0xef96_8405_9eda_ee05, 0xef96_8405_9eda_ee05),
        (40, 4, 0x3300_0842_622b_d855, 0x04d4_2fae_1409_28a5),
        (40, 5, 0x20ec_3a71_a490_3b25, 0x4ecb_c779_e9f9_9de5),
        (49, 0, 0x1de5_b5c4_4b17_4005, 0x8d77_8c59_a577_9eb5),
        (49, 1, 0x537b_d76e_5a23_6235, 0x537b_d76e_5a23_6235),
        (49, 2, 0x93ec_da67_f78a_4865, 0x93ec_da67_f78a_4865),
        (49, 3, 0x99ec_32a9_050a_5b55, 0x99ec_32a9_050a_5b55),
        (49, 4, 0x8565_dbe2_fdf3_3145, 0x72b0_08a9_6453_55b5),
        (49, 5, 0x2b01_2702_4f3a_ea85, 0x45dd_aa71_0b7b_b735),
        (50, 0, 0xb919_c604_924d_e9d4, 0xc776_dc87_10bc_3864),
        (50, 1, 0xa213_6dd5_c013_65e4, 0xa213_6dd5_c013_65e4),
        (50, 2, 0x512d_7539_f3d4_a794, 0x512d_7539_f3d4_a794),
        (50, 3, 0x9d5b_a346_fa38_0a34, 0x9d5b_a346_fa38_0a34),
        (50, 4, 0xac2b_49eb_a77b_0124, 0xd7d1_4f19_cff2_5ee4),
        (50, 5, 0x8789_2a94_0a88_93b4, 0xecd1_02ce_e48d_6af4),
        (300, 0, 0x6180_e8c2_afa9_4da1, 0xb4fa_5e7d_286a_df91),
        (300, 1, 0x922b_abb0_6ebf_f425, 0x922b_abb0_6ebf_f425),
        (300, 2, 0xed6a_8b24_f7b4_64f1, 0xed6a_8b24_f7b4_64f1),
        (300, 3, 0x0ad1_cb50_4c5f_8b11, 0x0ad1_cb50_4c5f_8b11),
        (300, 4, 0x092d_ff29_6b68_3589, 0xdbb6_c472_e638_beb5),
        (300, 5, 0x11c0_2f2f_d1be_4669, 0xb499_6ba6_f20b_d2c1),
        (5000, 0, 0x234f_dd3b_5759_8b55, 0xa8b0_5635_04d1_d9f9),
        (5000, 1, 0x894b_1e2d_8a6a_4121, 0x894b_1e2d_8a6a_4121),
        (5000, 2, 0x5b35_d2f4_0009_d715, 0x5b35_d2f4_0009_d715),
        (5000, 3, 0x70c1_b4a3_4245_39bd, 0x70c1_b4a3_4245_39bd),
        (5000, 4, 0x9d03_a565_7fa6_5c79, 0x7969_743f_7be6_e191),
        (5000, 5, 0xa90f_3280_e235_6521, 0x7f15_d563_d446_e639),
    ];

    /// Keys and original positions.
    fn items(n: u32, pattern: u32) -> Vec<(u32, u32)> {
        let mut x = n * 31 + pattern + 1;
        let mut one = |id: u32| {
            x ^= x << 13;
            x ^= x >> 17;
            x ^= x << 5;
            let key = match pattern {
                0 => x % 7,
                1 => x,
                2 => id / 3,
                3 => n - id / 2,
                4 if id.is_multiple_of(29) => x % 100,
                4 => id % 11,
                _ => id.min(n - id),
            };
            (key, id)
        };
        (0..n).map(&mut one).collect()
    }

    /// FNV-1a over the original positions.
    fn sum(items: &[(u32, u32)]) -> u64 {
        let bytes = items.iter().flat_map(|(_, id)| id.to_le_bytes());
        bytes.fold(0xcbf2_9ce4_8422_2325, |sum, byte| (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
    }

    #[test]
    fn equal_items_have_the_same_order_as_in_go() {
        let mut ticker = Ticker::new(&Interrupt::default());
        for (n, pattern, whole, partial) in SORTED {
            let mut all = items(*n, *pattern);
            sort(&mut all, &mut ticker, |a, b| a.0 < b.0).unwrap();
            assert!(all.is_sorted_by_key(|one| one.0));
            assert_eq!(sum(&all), *whole, "{n} items, pattern {pattern}");
            let mut all = items(*n, *pattern);
            sort(&mut all, &mut ticker, |a, b| a.0 != 0 && b.0 != 0 && a.0 < b.0).unwrap();
            assert_eq!(sum(&all), *partial, "{n} items, pattern {pattern}, without an order");
        }
    }

    #[test]
    fn sorting_stops_when_the_query_is_cancelled() {
        let interrupt = Interrupt::default();
        interrupt.cancel();
        let mut all = items(5000, 1);
        assert!(sort(&mut all, &mut Ticker::new(&interrupt), |a, b| a.0 < b.0).is_err());
    }
}
