//! A histogram that also estimates quantiles beyond its largest sample.

/// A logarithmic histogram of scores, with eight bins per octave.
///
/// Beyond the twelve largest scores, the tail is a power law. Its exponent is Hill's estimate (*A Simple
/// General Approach to Inference About the Tail of a Distribution*, 1975), biased towards a heavy tail of 1.5
/// while data is scarce.
#[derive(Clone, Debug)]
pub(crate) struct Histogram {
    bins: Box<[f32; BINS]>,
    total: f64,
    /// The highest bin that has been used.
    top: usize,
}

/// The far tail: `mass` samples lie above `score`, and their number falls from there as a power law with this
/// `exponent`.
struct PowerLaw {
    mass: f64,
    score: f64,
    exponent: f64,
}

impl Histogram {
    pub(crate) fn new() -> Self {
        Self { bins: Box::new([0.0; BINS]), total: 0.0, top: 0 }
    }

    pub(crate) fn add(&mut self, score: f64, weight: f64) {
        let bin = bin(score);
        self.bins[bin] += weight as f32;
        self.total += weight;
        self.top = self.top.max(bin);
    }

    /// Halves the weight of all samples so far.
    pub(crate) fn halve(&mut self) {
        self.bins.iter_mut().for_each(|count| *count *= 0.5);
        self.total *= 0.5;
    }

    pub(crate) fn total(&self) -> f64 {
        self.total
    }

    /// The score that at most the fraction `tail` of the samples exceeds.
    ///
    /// It is at least `LOW`, because lower scores share one bin. It is infinite if that fraction lies in the
    /// highest bin.
    pub(crate) fn quantile(&self, tail: f64) -> f64 {
        if self.total <= 0.0 {
            return LOW;
        }
        let wanted = (tail * self.total).max(MASS_MIN);
        if f64::from(self.bins[BINS - 1]) >= wanted {
            return f64::INFINITY;
        }
        let tail_samples = self.tail_samples();
        if wanted < tail_samples {
            let law = self.fit_tail(tail_samples);
            return law.score * libm::pow(law.mass / wanted, 1.0 / law.exponent);
        }
        let mut above = 0.0;
        for bin in (1..=self.top).rev() {
            let here = f64::from(self.bins[bin]);
            if here > 0.0 && above + here >= wanted {
                return interpolate(bin, (wanted - above) / here);
            }
            above += here;
        }
        LOW
    }

    /// The fraction of the samples above `score`: the inverse of [`quantile`](Self::quantile).
    pub(crate) fn tail(&self, score: f64) -> f64 {
        if score < 0.0 || self.total <= 0.0 {
            return 1.0;
        }
        let score = score.max(LOW);
        let law = self.fit_tail(self.tail_samples());
        if score >= law.score {
            return law.mass * libm::pow(law.score / score, law.exponent) / self.total;
        }
        let bin = bin(score);
        let above: f64 = self.bins[bin + 1..].iter().map(|count| f64::from(*count)).sum();
        let part = libm::log(lower_edge(bin + 1) / score) / libm::log(lower_edge(bin + 1) / lower_edge(bin));
        (above + f64::from(self.bins[bin]) * part) / self.total
    }

    /// How many of the largest samples the power law is fitted to.
    fn tail_samples(&self) -> f64 {
        (self.total / 8.0).clamp(1.0, TAIL_SAMPLES_MAX)
    }

    /// Hill's estimator over the largest samples. Each counts at the geometric middle of its bin.
    fn fit_tail(&self, tail_samples: f64) -> PowerLaw {
        let mut above = 0.0;
        let mut logs = 0.0;
        for bin in (1..=self.top).rev().filter(|bin| self.bins[*bin] > 0.0) {
            let here = f64::from(self.bins[bin]);
            if above + here >= tail_samples {
                let score = interpolate(bin, (tail_samples - above) / here);
                logs += (tail_samples - above) * libm::log((lower_edge(bin + 1) * score).sqrt());
                let spread = (logs - tail_samples * libm::log(score)).max(0.0);
                let exponent = (tail_samples + PRIOR_WEIGHT) / (spread + PRIOR_WEIGHT / PRIOR_EXPONENT);
                return PowerLaw { mass: tail_samples, score, exponent };
            }
            above += here;
            logs += here * libm::log((lower_edge(bin) * lower_edge(bin + 1)).sqrt());
        }
        PowerLaw { mass: tail_samples, score: LOW, exponent: PRIOR_EXPONENT }
    }
}

/// The score that has this part of its bin above it, if the logarithms are spread evenly over the bin.
fn interpolate(bin: usize, part: f64) -> f64 {
    lower_edge(bin + 1) * libm::pow(lower_edge(bin) / lower_edge(bin + 1), part)
}

/// A float's bits approximate its logarithm: the exponent and the top three bits of the fraction count
/// eighths of an octave.
fn bin(score: f64) -> usize {
    if score >= LOW { ((score.min(HIGH).to_bits() - LOW.to_bits()) >> SHIFT) as usize + 1 } else { 0 }
}

fn lower_edge(bin: usize) -> f64 {
    f64::from_bits(LOW.to_bits() + ((bin as u64).saturating_sub(1) << SHIFT))
}

const SHIFT: u32 = 52 - 3;
const LOW: f64 = 1.0 / 16384.0;
/// Just below the upper end of the last bin.
const HIGH: f64 = 16383.9;
/// One bin for all scores below `LOW`, then 28 octaves.
const BINS: usize = 28 * 8 + 1;
const TAIL_SAMPLES_MAX: f64 = 12.0;
/// The fit acts as if it also had this many samples of a tail with `PRIOR_EXPONENT`.
const PRIOR_WEIGHT: f64 = 4.0;
const PRIOR_EXPONENT: f64 = 1.5;
const MASS_MIN: f64 = 1e-9;
