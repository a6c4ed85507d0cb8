//! Reusable buffers for encoding.

use std::cell::RefCell;
use std::mem;
use std::ops::{Deref, DerefMut};
use std::vec::Vec;

use bytes::Bytes;

std::thread_local! {
    static SPARE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// An empty buffer, which its thread uses again after the drop. A value that is built in it costs one
/// allocation of its exact size.
#[derive(Debug, PartialEq)]
pub struct Scratch(Vec<u8>);

impl Scratch {
    /// The content, without spare capacity.
    #[inline]
    pub fn into_bytes(mut self) -> Bytes {
        if self.0.capacity() > CAPACITY_MAX {
            mem::take(&mut self.0).into_boxed_slice().into()
        } else {
            Bytes::copy_from_slice(&self.0)
        }
    }
}

impl Default for Scratch {
    fn default() -> Self {
        let spare = SPARE.try_with(|spare| spare.borrow_mut().pop()).ok().flatten();
        Self(spare.unwrap_or_else(|| Vec::with_capacity(512)))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if (1..=CAPACITY_MAX).contains(&self.0.capacity()) {
            self.0.clear();
            // This fails while the thread ends.
            let _ = SPARE.try_with(|spare| {
                let mut spare = spare.borrow_mut();
                if spare.len() < SPARE_MAX {
                    spare.push(mem::take(&mut self.0));
                }
            });
        }
    }
}

impl Deref for Scratch {
    type Target = Vec<u8>;

    #[inline]
    fn deref(&self) -> &Vec<u8> {
        &self.0
    }
}

impl DerefMut for Scratch {
    #[inline]
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

const CAPACITY_MAX: usize = 8 << 10;
/// One encoder may call another.
const SPARE_MAX: usize = 4;
