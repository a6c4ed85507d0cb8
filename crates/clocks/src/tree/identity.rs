//! Identities: which parts of the interval a clock owns (section 4 of the paper).

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use super::bits::{BitReader, BitWriter};
use super::{DEPTH_MAX, NODES_MAX};
use crate::Error;

/// Nodes in preorder. Each is [`NONE`], [`ALL`] or the size of its subtree. In normal form, no two equal
/// leaves are siblings.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Identity(Vec<u32>);

pub(super) const NONE: u32 = 0;
pub(super) const ALL: u32 = 1;

impl Identity {
    pub(super) fn all() -> Self {
        Self(vec![ALL])
    }

    pub(super) fn none() -> Self {
        Self(vec![NONE])
    }

    pub(super) fn is_none(&self) -> bool {
        self.0[0] == NONE
    }

    pub(super) fn nodes(&self) -> &[u32] {
        &self.0
    }

    /// Splits this identity into two disjoint ones.
    pub(super) fn split(&self) -> Result<(Self, Self), Error> {
        // Descend to the first node that can be split. Everything beside the path belongs to other clocks.
        let mut node = self.0.as_slice();
        let mut path = Vec::new();
        while node.len() > 1 {
            let (left, right) = children(node);
            match (left[0], right[0]) {
                (NONE, _) => {
                    path.push(Side::Right);
                    node = right;
                }
                (_, NONE) => {
                    path.push(Side::Left);
                    node = left;
                }
                _ => break,
            }
        }
        let (left, right) = match node {
            [NONE] => (vec![NONE], vec![NONE]),
            [_] if path.len() == DEPTH_MAX => {
                return Err(Error::TreeTooDeep { limit: DEPTH_MAX });
            }
            [_] => (vec![3, ALL, NONE], vec![3, NONE, ALL]),
            _ => {
                let (left, right) = children(node);
                let mut first = vec![left.len() as u32 + 2];
                first.extend_from_slice(left);
                first.push(NONE);
                let mut second = vec![right.len() as u32 + 2, NONE];
                second.extend_from_slice(right);
                (first, second)
            }
        };
        Ok((Self(wrap(&path, &left)), Self(wrap(&path, &right))))
    }

    /// The union of two identities.
    pub(super) fn sum(&self, other: &Self) -> Result<Self, Error> {
        let mut out = Vec::with_capacity(self.0.len() + other.0.len());
        sum(&self.0, &other.0, &mut out)?;
        if out.len() > NODES_MAX {
            return Err(Error::TreeTooLarge { limit: NODES_MAX });
        }
        Ok(Self(out))
    }

    pub(super) fn write_to(&self, bits: &mut BitWriter) {
        for node in &self.0 {
            match *node {
                NONE => bits.put(0b00, 2),
                ALL => bits.put(0b01, 2),
                _ => bits.put(1, 1),
            }
        }
    }

    pub(super) fn read_from(bits: &mut BitReader<'_>) -> Result<Self, Error> {
        let mut out = Vec::new();
        read(bits, &mut out, 0)?;
        Ok(Self(out))
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        show(&self.0, f)
    }
}

/// The two subtrees of an inner node.
pub(super) fn children(node: &[u32]) -> (&[u32], &[u32]) {
    node[1..].split_at(node[1].max(1) as usize)
}

enum Side {
    Left,
    Right,
}

/// Puts `inner` at the end of `path`, with nothing owned beside it.
fn wrap(path: &[Side], inner: &[u32]) -> Vec<u32> {
    let size = inner.len() + 2 * path.len();
    let mut out = Vec::with_capacity(size);
    for (level, side) in path.iter().enumerate() {
        out.push((size - 2 * level) as u32);
        if matches!(side, Side::Right) {
            out.push(NONE);
        }
    }
    out.extend_from_slice(inner);
    out.extend(path.iter().filter(|side| matches!(side, Side::Left)).map(|_| NONE));
    out
}

fn sum(a: &[u32], b: &[u32], out: &mut Vec<u32>) -> Result<(), Error> {
    match (a[0], b[0]) {
        (NONE, _) => out.extend_from_slice(b),
        (_, NONE) => out.extend_from_slice(a),
        (ALL, _) | (_, ALL) => return Err(Error::Overlap),
        _ => {
            let (a_left, a_right) = children(a);
            let (b_left, b_right) = children(b);
            let at = out.len();
            out.push(0);
            sum(a_left, b_left, out)?;
            sum(a_right, b_right, out)?;
            normalize(out, at);
        }
    }
    Ok(())
}

/// Joins the nodes written from `at` on into an inner node, or two equal leaves into one.
fn normalize(out: &mut Vec<u32>, at: usize) {
    let size = out.len() - at;
    if size == 3 && out[at + 1] == out[at + 2] {
        out[at] = out[at + 1];
        out.truncate(at + 1);
    } else {
        out[at] = size as u32;
    }
}

fn read(bits: &mut BitReader<'_>, out: &mut Vec<u32>, depth: usize) -> Result<(), Error> {
    if out.len() >= NODES_MAX {
        return Err(bits.malformed("too many nodes"));
    }
    if !bits.bit()? {
        out.push(if bits.bit()? { ALL } else { NONE });
        return Ok(());
    }
    if depth == DEPTH_MAX {
        return Err(bits.malformed("too many levels"));
    }
    let at = out.len();
    out.push(0);
    read(bits, out, depth + 1)?;
    read(bits, out, depth + 1)?;
    normalize(out, at);
    if out.len() == at + 1 { Err(bits.malformed("identity not in normal form")) } else { Ok(()) }
}

fn show(node: &[u32], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    if node.len() == 1 {
        return write!(f, "{}", node[0]);
    }
    let (left, right) = children(node);
    f.write_str("(")?;
    show(left, f)?;
    f.write_str(", ")?;
    show(right, f)?;
    f.write_str(")")
}
