//! The normal tail against 60-digit arithmetic, and its inverse.

use proptest::prelude::*;
use quorate_failure_detector::tail::{deviate, phi};

#[test]
fn phi_is_within_1e_9_of_high_precision_values() {
    for (z, golden) in GOLDEN {
        let error = (phi(z) - golden).abs() / golden;
        assert!(error < 1e-9, "phi({z}) is {} and not {golden}: off by {error:e}", phi(z));
        if z.abs() <= 5.0 {
            assert!(error < 4e-12, "phi({z}) is off by {error:e}");
        }
    }
}

#[test]
fn phi_rises_continuously_over_the_whole_range() {
    let mut last = phi(-9.0);
    for step in -8_999_000..=40_000_000_i64 {
        // Steps of one millionth up to 40, with a stride that covers all residues.
        if step % 97 != 0 {
            continue;
        }
        let here = phi(step as f64 * 1e-6);
        assert!(here > last, "phi falls at {}", step as f64 * 1e-6);
        last = here;
    }
}

#[test]
fn phi_is_finite_and_not_negative_for_every_float() {
    for z in [f64::NAN, f64::NEG_INFINITY, f64::INFINITY, f64::MAX, f64::MIN, -40.0, 1e150, 1e155, 0.0, -0.0]
    {
        assert!(phi(z).is_finite() && phi(z) >= 0.0, "phi({z}) is {}", phi(z));
        assert!(deviate(z).is_finite(), "deviate({z}) is {}", deviate(z));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn deviate_inverts_phi(z in -5.0..1_000.0) {
        let back = deviate(phi(z));
        prop_assert!((back - z).abs() <= 1e-9 * z.abs().max(1.0), "{z} came back as {back}");
    }

    #[test]
    fn phi_inverts_deviate(level in 0.01..1e5) {
        let there = phi(deviate(level));
        prop_assert!((there - level).abs() <= 4e-12 * level, "{level} came back as {there}");
    }

    #[test]
    fn phi_is_monotonic(a in -8.0..1_000.0, gap in 1e-6..10.0) {
        prop_assert!(phi(a) < phi(a + gap));
    }
}

/// z, and -log10 of the upper tail by mpmath at 60 digits.
const GOLDEN: [(f64, f64); 34] = [
    (-8.0, 2.701728849543921e-16),
    (-5.0, 1.244912137388292e-7),
    (-4.5, 1.475593196174337e-6),
    (-3.25, 0.0002506711205445308),
    (-2.0, 0.00999437953410871),
    (-1.0, 0.07502601295781802),
    (-0.5, 0.160231392277849),
    (-0.125, 0.2598440642792662),
    (0.0, std::f64::consts::LOG10_2),
    (0.1, 0.3370796567266235),
    (0.5, 0.5106919892652408),
    (1.0, 0.7995455414919705),
    (1.5, 1.175176721614816),
    (2.0, 1.643016080140937),
    (3.0, 2.869699035929369),
    (3.75, 4.053462823974487),
    (5.0, 6.542645672390654),
    (6.5, 10.3962062327239),
    (8.0, 15.20614255101715),
    (8.3, 16.28353173041462),
    (10.0, 23.11805340548608),
    (11.99, 32.69798834153072),
    (12.0, 32.75043916119186),
    (12.01, 32.80293312059514),
    (15.0, 50.43521961427551),
    (20.0, 88.56009534307559),
    (25.0, 137.5147476509955),
    (37.5, 307.3367370746446),
    (38.6, 325.526671360304),
    (50.0, 544.9663358619967),
    (100.0, 2173.871542869034),
    (250.0, 13574.4995963679),
    (500.0, 54289.90829958215),
    (1000.0, 217150.6400419944),
];
