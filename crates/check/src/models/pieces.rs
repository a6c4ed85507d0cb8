//! Splits a string into the pieces that were written or appended to produce it.

use super::super::linear::intern::FastMap;

/// Distinct non-empty strings, numbered in the order of their insertion.
#[derive(Default)]
pub(super) struct Pieces<'a> {
    numbers: FastMap<&'a [u8], u32>,
    texts: Vec<&'a str>,
    /// The distinct lengths, in ascending order.
    lengths: Vec<usize>,
}

/// The ways in which a string is a concatenation of pieces.
pub(super) enum Split {
    None,
    Unique(Vec<u32>),
    Ambiguous,
}

impl<'a> Pieces<'a> {
    /// Adds a piece and returns its number. Returns `None` if it is empty, or if there are too many distinct
    /// lengths.
    pub(super) fn insert(&mut self, text: &'a str) -> Option<u32> {
        let next = self.texts.len() as u32;
        let number = *self.numbers.entry(text.as_bytes()).or_insert(next);
        if number == next {
            self.texts.push(text);
        }
        if let Err(place) = self.lengths.binary_search(&text.len()) {
            self.lengths.insert(place, text.len());
        }
        (!text.is_empty() && self.lengths.len() <= LENGTHS_MAX).then_some(number)
    }

    pub(super) fn number(&self, text: &str) -> Option<u32> {
        self.numbers.get(text.as_bytes()).copied()
    }

    pub(super) fn text(&self, number: u32) -> &'a str {
        self.texts[number as usize]
    }

    /// Takes one lookup for each distinct length at each offset where a piece can start.
    pub(super) fn split(&self, text: &str) -> Split {
        let text = text.as_bytes();
        // Each step is a piece and the index of the step before it. The first is a placeholder.
        let mut steps: Vec<(u32, usize)> = vec![(0, 0)];
        // The offsets that pieces reach, in descending order. Each has its last step, or `None` if there are
        // several ways.
        let mut reached = vec![(0, Some(0))];
        while let Some((start, last)) = reached.pop() {
            if start == text.len() {
                let Some(last) = last else { return Split::Ambiguous };
                let path = std::iter::successors(Some(last), |step| Some(steps[*step].1));
                let mut pieces: Vec<u32> =
                    path.take_while(|step| *step > 0).map(|step| steps[step].0).collect();
                pieces.reverse();
                return Split::Unique(pieces);
            }
            for piece in self.lengths.iter().map_while(|length| text.get(start..start + length)) {
                let Some(number) = self.numbers.get(piece) else { continue };
                let step = last.map(|last| {
                    steps.push((*number, last));
                    steps.len() - 1
                });
                let end = start + piece.len();
                match reached.binary_search_by(|(other, _)| end.cmp(other)) {
                    Ok(place) => reached[place].1 = None,
                    Err(place) => reached.insert(place, (end, step)),
                }
            }
        }
        Split::None
    }
}

/// The maximum number of distinct piece lengths.
pub(super) const LENGTHS_MAX: usize = 64;
