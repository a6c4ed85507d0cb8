//! The random values of a node's start, which a simulation takes from its seed.

use quorate_core::BootId;
#[cfg(feature = "driver")]
use quorate_driver::simulation;

#[cfg(feature = "driver")]
use crate::types::error::StartError;

/// The random values that a node needs at start. Tests can set them explicitly.
#[doc(alias("entropy", "random seed"))]
#[derive(Clone, Copy, Debug)]
pub struct Draws {
    /// The process incarnation, which must be new at each start.
    pub boot: BootId,
    /// The seed for election timeouts, which must differ between nodes.
    pub seed: u64,
}

#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
impl Draws {
    /// Gets the values from the operating system's random number generator, or from the seed under
    /// `quorate_sim::driver`.
    ///
    /// # Errors
    ///
    /// [`StartError::Random`] if the generator fails.
    pub fn random() -> Result<Self, StartError> {
        let draw = || random().map_err(|error| StartError::Random(error.to_string()));
        Ok(Self { boot: BootId::new(draw()?), seed: draw()? })
    }
}

/// 64 bits from the operating system, or from the seed of a simulation.
#[cfg(feature = "driver")]
pub(crate) fn random() -> Result<u64, getrandom::Error> {
    simulation::random().map_or_else(getrandom::u64, Ok)
}
