//! Fixed-point logarithms, which are bit-identical on all machines.

/// `-log2(fraction / 2⁶⁴)` in units of 2⁻⁴⁸, from 0 to 64·2⁴⁸. It is monotonic, which weighted rendezvous
/// needs for minimal movement. It interpolates linearly between 1,024 table entries per octave, so the slope,
/// and with it a node's share, is off by at most one in two thousand.
pub(crate) fn negative_log2(fraction: u64) -> u64 {
    let fraction = fraction.max(1);
    let zeros = fraction.leading_zeros();
    // The mantissa without its leading one: 10 bits of table index and 53 between two entries.
    let mantissa = (fraction << zeros) & (u64::MAX >> 1);
    let step = (mantissa >> 53) as usize;
    let within = mantissa & ((1 << 53) - 1);
    let low = LOG2[step];
    let high = LOG2[step + 1];
    let log2 = low + ((u128::from(high - low) * u128::from(within)) >> 53) as u64;
    (u64::from(zeros + 1) << 48) - log2
}

/// `log2(1 + step / 1024)` in 2⁻⁴⁸.
static LOG2: [u64; STEPS + 1] = log2_table();

const STEPS: usize = 1024;

const fn log2_table() -> [u64; STEPS + 1] {
    let mut table = [0; STEPS + 1];
    let mut step = 0;
    while step < STEPS {
        table[step] = log2((1 << 63) + ((step as u64) << 53));
        step += 1;
    }
    table[STEPS] = 1 << 48;
    table
}

/// The logarithm of a number in [1, 2), given in units of 2⁻⁶³. Each squaring doubles the logarithm and
/// yields its next bit.
const fn log2(mut number: u64) -> u64 {
    let mut log = 0u64;
    let mut digit = 0;
    while digit < 48 {
        let square = (number as u128 * number as u128) >> 63;
        let carry = (square >> 64) as u64;
        number = (square >> carry) as u64;
        log = log << 1 | carry;
        digit += 1;
    }
    log
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logarithms_are_near_the_true_ones() {
        for fraction in [1, 2, 3, 1 << 20, u64::MAX / 3, u64::MAX / 2, u64::MAX - 1, u64::MAX] {
            let exact = 64.0 - (fraction as f64).log2();
            let fixed = negative_log2(fraction) as f64 / (1u64 << 48) as f64;
            assert!((exact - fixed).abs() < 2e-7, "{fraction}: {exact} and {fixed}");
        }
        assert_eq!(negative_log2(0), 64 << 48);
        assert_eq!(negative_log2(1 << 63), 1 << 48);
    }

    #[test]
    fn logarithms_never_rise() {
        let mut before = u64::MAX;
        for step in 0..1_000_000u64 {
            let cost = negative_log2(step * (u64::MAX / 999_999));
            assert!(cost <= before, "at step {step}");
            before = cost;
        }
        assert!(before < 1 << 10);
    }
}
