//! The upper tail of the normal distribution as φ = -log₁₀ P(Z > z), exact far beyond where `1 - cdf`
//! underflows.

use std::array;
use std::f64::consts::{FRAC_1_SQRT_2, LN_2, LN_10, LOG2_E, LOG10_E, PI};
use std::sync::LazyLock;

/// Returns φ = -log₁₀ P(Z > z) for a standard normal Z, with a relative error below 1e-9 for z from -5 to
/// 1,000.
///
/// Computed from `1 - cdf(z)` in `f64`, φ becomes infinite at z = 8.3. The common logistic approximation is
/// about 10% off at z = 5 and infinite by 25. This function stays finite and monotonic: 137.5 at 25, and
/// 217,150 at 1,000. NaN gives zero.
///
/// It uses a table for z from -8 to 40, and a logarithm or exponential outside that range.
///
/// ```
/// use quorate_failure_detector::tail::phi;
/// assert!((phi(0.0) - 2f64.log10()).abs() < 1e-15);
/// assert!((phi(10.0) - 23.118).abs() < 1e-3);
/// assert!(phi(1e200).is_finite());
/// ```
#[inline]
pub fn phi(z: f64) -> f64 {
    let position = (z - TABLE_MIN) * SEGMENTS_PER_UNIT;
    if !(0.0..SEGMENTS as f64).contains(&position) {
        return if position < 0.0 { phi_below_table(z) } else { phi_above_table(z) };
    }
    let segment = position as usize;
    let t = 2.0 * (position - segment as f64) - 1.0;
    // Estrin's scheme, in which the products do not depend on each other.
    let [c0, c1, c2, c3, c4, c5, c6, c7, c8, c9] = TABLE[segment];
    let t2 = t * t;
    let t4 = t * t * t * t;
    let low = (c0 + c1 * t) + (c2 + c3 * t) * t2;
    let middle = (c4 + c5 * t) + (c6 + c7 * t) * t2;
    low + (middle + (c8 + c9 * t) * t4) * t4
}

/// The inverse of [`phi`]: the z-score for this φ, within 1e-12 relative or absolute error, whichever is
/// larger.
///
/// NaN and non-positive inputs give -37.5, where the lower tail underflows. The result is capped at 1e9.
/// Costs several Newton iterations.
///
/// ```
/// use quorate_failure_detector::tail::{deviate, phi};
/// assert!((phi(deviate(8.0)) - 8.0).abs() < 1e-12);
/// assert!((deviate(8.0) - 5.612).abs() < 1e-3);
/// ```
pub fn deviate(phi: f64) -> f64 {
    if phi.is_nan() || phi <= exact(DEVIATE_MIN) {
        return DEVIATE_MIN;
    }
    if phi >= exact(DEVIATE_MAX) {
        return DEVIATE_MAX;
    }
    // ln φ is increasing and concave in z: Newton's steps come from the left and never overshoot, but for the
    // first one from the right.
    let tail = phi * LN_10;
    let mut z =
        if tail < 0.25 { -libm::sqrt(-2.0 * libm::log(2.0 * tail)) } else { libm::sqrt(2.0 * tail) - 1.0 };
    for _ in 0..NEWTON_MAX {
        let there = exact(z);
        let hazard = hazard(z, there);
        let step = libm::log(there / phi) * there * LN_10 / hazard;
        z -= step;
        if step.abs() <= 1e-15 * z.abs().max(1.0) {
            break;
        }
    }
    z
}

/// The density over the tail: how fast -ln P(Z > z) grows.
fn hazard(z: f64, phi: f64) -> f64 {
    if z > ASYMPTOTIC_MIN {
        return z / mills(z);
    }
    // The two exponents are of one size, so nothing over- or underflows.
    libm::exp(phi * LN_10 - z * z / 2.0) / ROOT_TWO_PI
}

/// [`phi`] by the error function, and by the asymptotic series where that underflows. The table interpolates
/// it.
#[inline(never)]
pub(crate) fn exact(z: f64) -> f64 {
    if z.is_nan() {
        return 0.0;
    }
    if z < TABLE_MIN {
        return phi_below_table(z);
    }
    if z < 0.0 {
        // The upper tail is close to one, so computing it from the lower tail keeps more digits.
        return -libm::log1p(-0.5 * libm::erfc(-z * FRAC_1_SQRT_2)) / LN_10;
    }
    if z <= ASYMPTOTIC_MIN {
        return -libm::log10(0.5 * libm::erfc(z * FRAC_1_SQRT_2));
    }
    let z = z.min(Z_MAX);
    (z * z / 2.0 + libm::log(z * ROOT_TWO_PI / mills(z))) / LN_10
}

/// φ for z above 40, within 1e-11, from three terms of the logarithm of Mills' ratio. It also handles NaN.
#[inline(never)]
fn phi_above_table(z: f64) -> f64 {
    if z.is_nan() {
        return 0.0;
    }
    let z = z.min(Z_MAX);
    let x = 1.0 / (z * z);
    let correction = x * (1.0 - x * (2.5 - x * (37.0 / 3.0)));
    (z * z / 2.0 + libm::log(z * ROOT_TWO_PI) + correction) * LOG10_E
}

/// φ for z below -8, within 2e-9. Most queries about a punctual peer are in this range.
///
/// The lower tail p is so small there that -ln(1 - p) equals p, so φ is p / ln 10. Below -37.5, p underflows
/// and φ is zero.
#[inline(never)]
fn phi_below_table(z: f64) -> f64 {
    if z < UNDERFLOW_Z {
        return 0.0;
    }
    let inverse = 1.0 / z;
    let x = inverse * inverse;
    let x2 = x * x;
    let x4 = x * x * x * x;
    let mills =
        (1.0 - x) + x2 * (3.0 - 15.0 * x) + x4 * ((105.0 - 945.0 * x) + x2 * (10_395.0 - 135_135.0 * x));
    fast_exp(-0.5 * z * z) * mills * inverse * (-1.0 / (ROOT_TWO_PI * LN_10))
}

/// e to the power of `y`, for -708 to 0, within 1e-11: the series about the nearest multiple of ln 2.
fn fast_exp(y: f64) -> f64 {
    let twos = (y * LOG2_E - 0.5) as i64;
    let r = y - twos as f64 * LN_2;
    let r2 = r * r;
    let r4 = r * r * r * r;
    let low = (1.0 + r) + r2 * (0.5 + r * (1.0 / 6.0));
    let high = (1.0 / 24.0 + r * (1.0 / 120.0)) + r2 * (1.0 / 720.0 + r * (1.0 / 5_040.0));
    let rest = 1.0 / 40_320.0 + r * (1.0 / 362_880.0);
    (low + r4 * (high + r4 * rest)) * f64::from_bits(((twos + 1_023) as u64) << 52)
}

/// Mills' ratio times z, for z above 12: 1 - 1/z² + 3/z⁴ - 15/z⁶ …, an alternating series whose error is
/// below the first term left out: 1e-12 at 12.
fn mills(z: f64) -> f64 {
    let x = 1.0 / (z * z);
    let mut sum = 1.0;
    for odd in [15.0, 13.0, 11.0, 9.0, 7.0, 5.0, 3.0, 1.0] {
        sum = 1.0 - odd * x * sum;
    }
    sum
}

/// φ on each segment as a polynomial through ten Chebyshev points, in a variable that goes from -1 to 1.
static TABLE: LazyLock<Box<[[f64; POINTS]; SEGMENTS]>> = LazyLock::new(|| {
    Box::new(array::from_fn(|segment| {
        let middle = TABLE_MIN + (segment as f64 + 0.5) / SEGMENTS_PER_UNIT;
        interpolate(|t| exact(middle + 0.5 * t / SEGMENTS_PER_UNIT))
    }))
});

/// The coefficients of the polynomial that meets `f` in the Chebyshev points, lowest power first.
fn interpolate(f: impl Fn(f64) -> f64) -> [f64; POINTS] {
    let points: [f64; POINTS] = array::from_fn(|k| libm::cos(PI * (k as f64 + 0.5) / POINTS as f64));
    // Newton's divided differences, then Horner's rule in polynomials.
    let mut differences = points.map(f);
    for order in 1..POINTS {
        for k in (order..POINTS).rev() {
            differences[k] = (differences[k] - differences[k - 1]) / (points[k] - points[k - order]);
        }
    }
    let mut coefficients = [0.0; POINTS];
    for k in (0..POINTS).rev() {
        for power in (1..POINTS).rev() {
            coefficients[power] = coefficients[power - 1] - points[k] * coefficients[power];
        }
        coefficients[0] = differences[k] - points[k] * coefficients[0];
    }
    coefficients
}

const POINTS: usize = 10;
const SEGMENTS: usize = 192;
const SEGMENTS_PER_UNIT: f64 = 4.0;
const TABLE_MIN: f64 = -8.0;
const ASYMPTOTIC_MIN: f64 = 12.0;
/// Beyond, the square would overflow.
const Z_MAX: f64 = 1e150;
const ROOT_TWO_PI: f64 = 2.506_628_274_631_000_5;
/// Below, the square's exponential is no normal float.
const UNDERFLOW_Z: f64 = -37.5;
const DEVIATE_MIN: f64 = -37.5;
const DEVIATE_MAX: f64 = 1e9;
const NEWTON_MAX: usize = 60;
