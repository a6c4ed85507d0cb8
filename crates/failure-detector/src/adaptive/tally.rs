/// A logarithmic histogram of scores, with eight bins per octave.
///
/// Beyond the twelve largest scores, the tail is a power law. Its exponent is Hill's estimate (*A Simple General
/// Approach to Inference About the Tail of a Distribution*, 1975), biased towards a heavy tail of 1.5 while data is
/// scarce.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    bins: Box<[f32; BINS]>,
    total: f64,
    top: usize,
}

/// A tail's end: `mass` scores lie above `score`, and fall off from there by `exponent`.
struct End {
    mass: f64,
    score: f64,
    exponent: f64,
}

impl Tally {
    pub(crate) fn new() -> Self {
        Self { bins: Box::new([0.0; BINS]), total: 0.0, top: 0 }
    }

    pub(crate) fn add(&mut self, score: f64, weight: f64) {
        let bin = bin(score);
        self.bins[bin] += weight as f32;
        self.total += weight;
        self.top = self.top.max(bin);
    }

    /// Lets what was seen so far count half.
    pub(crate) fn halve(&mut self) {
        self.bins.iter_mut().for_each(|count| *count *= 0.5);
        self.total *= 0.5;
    }

    pub(crate) fn total(&self) -> f64 {
        self.total
    }

    /// The score above which no more than the fraction `tail` of all lies: no less than the lowest bin begins with, since what lies
    /// below it can't be told apart, and infinite if so many lie above the highest.
    pub(crate) fn quantile(&self, tail: f64) -> f64 {
        if self.total <= 0.0 {
            return LOW;
        }
        let wanted = (tail * self.total).max(MASS_MIN);
        if f64::from(self.bins[BINS - 1]) >= wanted {
            return f64::INFINITY;
        }
        let few = self.few();
        if wanted < few {
            let end = self.end(few);
            return end.score * libm::pow(end.mass / wanted, 1.0 / end.exponent);
        }
        let mut above = 0.0;
        for bin in (1..=self.top).rev() {
            let here = f64::from(self.bins[bin]);
            if here > 0.0 && above + here >= wanted {
                return within(bin, (wanted - above) / here);
            }
            above += here;
        }
        LOW
    }

    /// The fraction of all that lies above `score`: the inverse of [`quantile`](Self::quantile).
    pub(crate) fn tail(&self, score: f64) -> f64 {
        if score < 0.0 || self.total <= 0.0 {
            return 1.0;
        }
        let score = score.max(LOW);
        let end = self.end(self.few());
        if score >= end.score {
            return end.mass * libm::pow(end.score / score, end.exponent) / self.total;
        }
        let bin = bin(score);
        let above: f64 = self.bins[bin + 1..].iter().map(|count| f64::from(*count)).sum();
        let part = libm::log(edge(bin + 1) / score) / libm::log(edge(bin + 1) / edge(bin));
        (above + f64::from(self.bins[bin]) * part) / self.total
    }

    fn few(&self) -> f64 {
        (self.total / 8.0).clamp(1.0, FEW)
    }

    fn end(&self, few: f64) -> End {
        let mut above = 0.0;
        let mut logs = 0.0;
        for bin in (1..=self.top).rev().filter(|bin| self.bins[*bin] > 0.0) {
            let here = f64::from(self.bins[bin]);
            if above + here >= few {
                let score = within(bin, (few - above) / here);
                logs += (few - above) * libm::log((edge(bin + 1) * score).sqrt());
                let spread = (logs - few * libm::log(score)).max(0.0);
                let exponent = (few + LEANING) / (spread + LEANING / EXPONENT);
                return End { mass: few, score, exponent };
            }
            above += here;
            logs += here * libm::log((edge(bin) * edge(bin + 1)).sqrt());
        }
        End { mass: few, score: LOW, exponent: EXPONENT }
    }
}

/// The score with this part of its bin above it: even in logarithms.
fn within(bin: usize, part: f64) -> f64 {
    edge(bin + 1) * libm::pow(edge(bin) / edge(bin + 1), part)
}

/// Floats are their own logarithms, nearly: the bits above the third of the fraction count eighths of octaves.
fn bin(score: f64) -> usize {
    if score >= LOW { ((score.min(HIGH).to_bits() - LOW.to_bits()) >> SHIFT) as usize + 1 } else { 0 }
}

fn edge(bin: usize) -> f64 {
    f64::from_bits(LOW.to_bits() + ((bin as u64).saturating_sub(1) << SHIFT))
}

const SHIFT: u32 = 52 - 3;
const LOW: f64 = 1.0 / 16384.0;
/// Just below the upper end of the last bin.
const HIGH: f64 = 16383.9;
/// One for all that is below, then 28 octaves.
const BINS: usize = 28 * 8 + 1;
const FEW: f64 = 12.0;
const LEANING: f64 = 4.0;
const EXPONENT: f64 = 1.5;
const MASS_MIN: f64 = 1e-9;
