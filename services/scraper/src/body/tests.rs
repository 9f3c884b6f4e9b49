use harness::Random;

use crate::fuzzing::fuzz_bodies;

/// Bodies that have much in common, as those of a target do, with some damage.
#[test]
fn the_memory_of_earlier_bodies_does_not_change_the_samples() {
    const LINES: [&str; 16] = [
        "# TYPE h histogram\n",
        "# TYPE g gauge\n",
        "# TYPE s summary\n",
        "h_bucket{le=\"1\"} 1\n",
        "h_bucket{le=\"+Inf\"} 2\n",
        "g 1\n",
        "g 2 17\n",
        "g{a=\"1\"} NaN\n",
        "g{a=\"1\",b=\"2\"} 3\n",
        "g{b=\"2\",a=\"1\"} 4\n",
        "g{drop=\"x\"} 5\n",
        "g{job=\"x\"} 6\n",
        "late 1 -9999999\n",
        "g{long=\"123456789012345678901234567890123456789012345\"} 1\n",
        "# HELP g Some.\n",
        "c_total 1 # {t=\"x\"} 1\n",
    ];
    let mut random = Random::new(1);
    for _ in 0..2000 {
        // Without the types in every second run: with them less is compared.
        let first = random.index(2) * 3;
        let mut bytes = vec![random.below(2) as u8];
        let base: Vec<usize> = (0..random.below(50)).map(|_| first + random.index(LINES.len() - first)).collect();
        for _ in 0..4 {
            for line in &base {
                match random.below(12) {
                    0 => {}
                    1 => bytes.extend(LINES[first + random.index(LINES.len() - first)].bytes()),
                    _ => bytes.extend(LINES[*line].bytes()),
                }
            }
            if random.below(2) == 0 {
                bytes.extend(b"# EOF\n");
            }
            if random.below(3) == 0 && bytes.len() > 1 {
                let at = 1 + random.index(bytes.len() - 1);
                bytes[at] = random.bits() as u8;
            }
            bytes.push(0xff);
        }
        fuzz_bodies(&bytes);
    }
}
