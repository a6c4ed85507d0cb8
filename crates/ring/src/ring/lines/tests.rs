use super::*;

/// The reference lookup: a plain search of sorted packed points.
fn first_from(points: &[u64], hash: u64) -> usize {
    let at = points.partition_point(|point| *point < hash & !SLOT_MASK);
    (points[at % points.len()] & SLOT_MASK) as usize
}

/// Checks that the lines hold these points in order, and that lookups around each point are correct.
fn check(lines: &Lines, points: &[u64]) {
    assert_eq!(lines.len(), points.len());
    assert!(lines.iter().eq(points.iter().copied()), "{} points", points.len());
    let about = |point: u64| [point.wrapping_sub(1 << 24), point, point.wrapping_add(1 << 24)];
    for hash in points.iter().flat_map(|point| about(*point)).chain([0, u64::MAX]) {
        let expected = first_from(points, hash);
        let found = lines.slot(hash).map(usize::from);
        assert!(found.is_none_or(|found| found == expected), "{hash:x} among {} points", points.len());
        assert_eq!(lines.slot_at(lines.seek(hash)), expected, "{hash:x} among {} points", points.len());
    }
}

fn dealt(points: &[u64], slots: usize) -> Lines {
    let mut sorted = points.to_vec();
    sorted.sort_unstable();
    let lines = Lines::build(points.len(), slots, points.chunks(100).map(|run| run.iter().copied()));
    check(&lines, &sorted);
    lines
}

/// A pseudo-random number.
fn mixed(number: u64) -> u64 {
    crate::hash::mix(number.wrapping_add(0x9e37_79b9_7f4a_7c15))
}

fn draw(count: u64, slots: u64) -> Vec<u64> {
    (0..count).map(|at| mixed(at) & !SLOT_MASK | (mixed(!at) % slots)).collect()
}

#[test]
fn points_come_out_in_order() {
    for count in (1..200).chain([591, 592, 596, 640, 1_600, 16_000, 100_000]) {
        let lines = dealt(&draw(count, 1_000), 1_000);
        let bytes = lines.memory() as f64 / count as f64;
        assert!(count < 1_000 || bytes < 15.5, "{bytes} bytes a point");
    }
}

#[test]
fn nearly_all_lookups_need_half_a_line() {
    let lines = dealt(&draw(160_000, 1_000), 1_000);
    let undecided = (0..1_000_000u64).filter(|key| lines.slot(mixed(!key)).is_none()).count();
    assert!(undecided < 2_000, "{undecided} of a million");
}

#[test]
fn large_slot_numbers_are_not_truncated() {
    let lines = dealt(&draw(100_000, 1 << 24), 1 << 24);
    assert_eq!(lines.slot(7), None, "half a slot would be wrong");
}

#[test]
fn crowded_points_come_out_in_order() {
    // Points that differ only in their low bits: at one position, in one line or in one block.
    for within in [24, 30, 44, 50, 58] {
        for count in [5, 16, 17, 18, 700, 5_000] {
            let begin = 0xabcd_ef01_2345_6789u64 >> within << within;
            let points: Vec<u64> =
                (0..count).map(|at| begin | (mixed(at) >> (64 - within)) & !SLOT_MASK | at).collect();
            dealt(&points, 5_000);
        }
    }
    // The highest values, which empty lanes also hold.
    let highest: Vec<u64> = (0..40).map(|at| u64::MAX << 25 | mixed(at) & 1 << 24 | at).collect();
    (1..40).for_each(|count| drop(dealt(&highest[..count], 40)));
}

#[test]
fn edited_lines_equal_rebuilt_ones() {
    let ids: Vec<_> = (0..1_000).map(quorate_core::NodeId::new).collect();
    for crowd in [0, 300] {
        let mut points = draw(16_000, 1_000);
        points.extend((0..crowd).map(|at| 0x1234 << 48 | at << 24 | at));
        let lines = dealt(&points, 1_000);
        let go = points.iter().step_by(97).map(|point| Edit { point: *point, kind: EditKind::Remove });
        let come = (0..150).map(|at| Edit { point: mixed(at) << 24 | at, kind: EditKind::Add });
        let edits: Vec<Edit> = go.chain(come).collect();
        let gone: Vec<u64> = points.iter().copied().step_by(97).collect();
        points.retain(|point| !gone.contains(point));
        points.extend((0..150).map(|at| mixed(at) << 24 | at));
        points.sort_unstable();
        let edited = lines.edited(edits.clone(), points.len(), &ids);
        assert_eq!(edited.grid.lines, lines.grid.lines, "as many lines do");
        check(&edited, &points);
        check(&lines.merged(edits, points.len(), &ids), &points);
    }
}

#[test]
fn merged_lines_equal_rebuilt_ones() {
    let ids: Vec<_> = (0..1_000).map(quorate_core::NodeId::new).collect();
    for (before, after) in
        [(1, 2), (300, 330), (330, 300), (1_600, 1_760), (16_000, 20_000), (20_000, 16_000)]
    {
        let points = draw(before.max(after), 1_000);
        let (kind, from) = if before < after { (EditKind::Add, before) } else { (EditKind::Remove, after) };
        let edits = points[from as usize..].iter().map(|point| Edit { point: *point, kind }).collect();
        let merged = dealt(&points[..before as usize], 1_000).merged(edits, after as usize, &ids);
        let built = dealt(&points[..after as usize], 1_000);
        assert!(merged.iter().eq(built.iter()));
        assert!((merged.counts == built.counts) && (merged.spilled == built.spilled));
        let firsts = |lines: &Lines| {
            let half = |line| &lines.halves[Grid::first_half(line)];
            (0..lines.grid.lines).map(|line| (half(line).keys, half(line).slots)).collect::<Vec<_>>()
        };
        assert!(firsts(&merged) == firsts(&built), "from {before} to {after} points");
    }
}
