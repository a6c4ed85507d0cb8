//! Judges one peer: filters its heartbeats, feeds them to a detection algorithm, and keeps its deadline.
//!
//! A *sign of life* is a heartbeat or an application message. A *silence* is the time from one sign of life
//! to the next.

use std::cmp::Ordering;
use std::time::Duration;

use quorate_core::{BootId, Time};

use crate::detector::{Beat, Detector, nanos};
use crate::heartbeat::{Heartbeat, Place};
use crate::method::AnyDetector;
use crate::trace::{Recorder, Trace};
use crate::{Config, Error, Quality};

/// A failure detector for one peer that handles duplicates, restarts, clock steps and local pauses.
///
/// It does no I/O: the caller supplies heartbeats and the time. The peer has [`Config::first_wait`] to send
/// its first heartbeat.
///
/// ```
/// use std::time::Duration;
/// use quorate_failure_detector::protocol::Heard;
/// use quorate_failure_detector::{BootId, Config, Monitor, Time};
///
/// let interval = Duration::from_millis(100);
/// let config = Config::for_false_positives_per_hour(1.0).every(interval);
/// let mut peer = Monitor::new(&config, Time::ZERO)?;
/// for beat in 1..=50 {
///     assert_eq!(
///         peer.heartbeat(Time::from_millis(beat * 100), BootId::new(7), beat),
///         Heard::Counted
///     );
/// }
/// assert_eq!(peer.heartbeat(Time::from_millis(5_010), BootId::new(7), 50), Heard::Repeated);
/// assert!(!peer.is_suspected(Time::from_millis(5_100)));
/// assert!(peer.is_suspected(peer.deadline()));
/// # Ok::<_, quorate_failure_detector::Error>(())
/// ```
///
/// # Input handling
///
/// - A heartbeat counts only if its sequence number exceeds the last one.
/// - A new process incarnation ([`BootId`]) resets the history. So does a new run number in the top 16 bits
///   of the sequence number ([`Watcher::numbered_in_run`](crate::Watcher::numbered_in_run)).
/// - The last four replaced incarnations are remembered, and their heartbeats are stale. One is accepted
///   again if its sequence number is new and its replacement missed its deadline, so a delayed heartbeat
///   cannot lock out a live peer. Responses to calls have no boot ID and do not extend that deadline.
/// - If the clock steps back, time holds until it catches up. Heartbeats in that period prove liveness but
///   are not sampled.
/// - [`skip`](Self::skip) discounts up to three local pauses per silence.
/// - [`sign_of_life`](Self::sign_of_life) resets the timeout without adding a sample. While heartbeats are
///   suppressed ([`Place::AfterSpared`]), only silences above 1.25 intervals are sampled.
/// - A piggybacked heartbeat counts from its scheduled time ([`Heartbeat::early`]).
#[derive(Clone, Debug)]
pub struct Monitor {
    config: Config,
    detector: AnyDetector,
    level: f64,
    deadline: Time,
    now: Time,
    /// The last sign of life.
    last: Option<Time>,
    /// The time from the last heartbeat to the last sign of life. The detector sees only heartbeats, so it
    /// does not know this time.
    traffic_span: Duration,
    /// The longest silence since the last heartbeat that an application message has ended.
    silence_max: Duration,
    /// The number of local pauses that were discounted from the current silence.
    pauses: u32,
    /// Deadline extensions granted for local stalls since the last sign of life.
    extension: Duration,
    /// Whether `defer` has been used in the current silence.
    is_deferred: bool,
    /// `None` before the first heartbeat.
    current: Option<Incarnation>,
    /// The deadline based only on messages with a boot ID. Responses have none, so they cannot decide between
    /// incarnations.
    incarnation_deadline: Time,
    /// The number of heartbeats that the detector has got since it was created or reset.
    samples: u64,
    /// The peer's earlier incarnations, newest first.
    replaced: [Option<Incarnation>; REPLACED_MAX],
    quality: Quality,
    recorder: Option<Box<Recorder>>,
}

/// One run of the peer's process.
#[derive(Clone, Copy, Debug)]
struct Incarnation {
    boot: BootId,
    /// The sequence number of its last heartbeat.
    seq: u64,
}

/// How a [`Monitor`] classified a heartbeat or message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Heard {
    /// Accepted.
    Counted,
    /// Accepted as the first from a restarted process or detector. The history was reset.
    Restarted,
    /// Ignored as a duplicate or out of order.
    Repeated,
    /// Ignored because it is not from the current incarnation or run.
    Stale,
}

impl Monitor {
    /// Starts monitoring a peer at `now`.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a field is out of range.
    pub fn new(config: &Config, now: Time) -> Result<Self, Error> {
        config.validate()?;
        Ok(Self::validated(config, now))
    }

    pub(crate) fn validated(config: &Config, now: Time) -> Self {
        let (detector, level) = config.detector();
        Self {
            config: config.clone(),
            detector,
            level,
            deadline: now + config.first_wait,
            now,
            last: None,
            traffic_span: Duration::ZERO,
            silence_max: Duration::ZERO,
            pauses: 0,
            extension: Duration::ZERO,
            is_deferred: false,
            current: None,
            incarnation_deadline: Time::ZERO,
            samples: 0,
            replaced: [None; REPLACED_MAX],
            quality: Quality::default(),
            recorder: None,
        }
    }

    /// Records an on-schedule heartbeat. `boot` must change when the peer restarts, and `seq` must increase
    /// by one per interval.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_failure_detector::protocol::Heard;
    /// use quorate_failure_detector::{BootId, Config, Monitor, Time};
    ///
    /// let config = Config::for_detection_within(Duration::from_secs(2));
    /// let mut peer = Monitor::new(&config, Time::ZERO)?;
    /// let heard = peer.heartbeat(Time::from_millis(400), BootId::new(7), 1);
    /// assert_eq!(heard, Heard::Counted);
    /// # Ok::<(), quorate_failure_detector::Error>(())
    /// ```
    pub fn heartbeat(&mut self, now: Time, boot: BootId, seq: u64) -> Heard {
        self.hear(now, boot, Heartbeat::new(seq))
    }

    /// Whether `now` has reached the [`deadline`](Self::deadline).
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_failure_detector::{BootId, Config, Monitor, Time};
    ///
    /// let config = Config::for_detection_within(Duration::from_secs(2));
    /// let mut peer = Monitor::new(&config, Time::ZERO)?;
    /// peer.heartbeat(Time::from_millis(400), BootId::new(7), 1);
    /// assert!(!peer.is_suspected(Time::from_millis(2_000)));
    /// assert!(peer.is_suspected(Time::from_millis(2_500)));
    /// # Ok::<(), quorate_failure_detector::Error>(())
    /// ```
    #[doc(alias("is_available", "is_alive"))]
    pub fn is_suspected(&self, now: Time) -> bool {
        now.max(self.now) >= self.deadline
    }

    /// When the peer becomes suspected unless something arrives first. The value is cached.
    pub const fn deadline(&self) -> Time {
        self.deadline
    }

    /// Records a [`Heartbeat`], taking its suppression and piggybacking fields into account.
    pub fn hear(&mut self, now: Time, boot: BootId, heartbeat: Heartbeat) -> Heard {
        let heartbeat = if now < self.now { heartbeat.unsampled() } else { heartbeat };
        self.now = self.now.max(now);
        let seq = heartbeat.seq;
        if heartbeat.place == Place::Between {
            return self.hear_off_schedule(now, boot, seq);
        }
        // A piggybacked heartbeat counts from its scheduled time. The cap keeps a peer from postponing its
        // own deadline.
        let early = heartbeat.early.min(self.config.interval / EARLY_DIVISOR);
        let at = (self.now + early).max(self.last.unwrap_or_default());
        let heard = match self.current {
            Some(current) if current.boot == boot => match compare_runs(seq, current.seq) {
                Ordering::Less => return Heard::Stale,
                Ordering::Equal if seq <= current.seq => return Heard::Repeated,
                Ordering::Equal => {
                    let silence = at.since(self.last.unwrap_or(at));
                    self.quality.record_silence(silence, self.now.since(self.deadline));
                    Heard::Counted
                }
                Ordering::Greater => self.restart(),
            },
            _ if self.is_stale(boot, seq) => return Heard::Stale,
            Some(replaced) => {
                self.remember_replaced(replaced, boot);
                self.restart()
            }
            None => Heard::Counted,
        };
        self.quality.heartbeats += 1;
        self.learn(heard, at, heartbeat);
        self.current = Some(Incarnation { boot, seq });
        self.begin_silence(at);
        self.traffic_span = Duration::ZERO;
        self.silence_max = Duration::ZERO;
        self.set_deadline(at);
        self.quality.record_wait(self.deadline.since(self.now));
        heard
    }

    /// An off-schedule heartbeat is no timing sample, so it counts as an application message does. It cannot
    /// start an incarnation.
    fn hear_off_schedule(&mut self, now: Time, boot: BootId, seq: u64) -> Heard {
        let Some(current) = self.current else { return Heard::Stale };
        if current.boot != boot || compare_runs(seq, current.seq) != Ordering::Equal {
            return Heard::Stale;
        }
        if seq <= current.seq {
            return Heard::Repeated;
        }
        self.current = Some(Incarnation { boot, seq });
        self.sign_of_life(now, Some(boot))
    }

    /// Records an application message: resets the timeout without adding a timing sample.
    ///
    /// A `boot` of `None` means the current incarnation. Returns [`Heard::Stale`] for another incarnation, or
    /// before the first heartbeat.
    pub fn sign_of_life(&mut self, now: Time, boot: Option<BootId>) -> Heard {
        self.sign_of_life_at(now, now, boot)
    }

    /// Like `sign_of_life`, for a message that arrived earlier. The next silence starts at `at`.
    pub(crate) fn sign_of_life_at(&mut self, now: Time, at: Time, boot: Option<BootId>) -> Heard {
        self.now = self.now.max(now);
        let (Some(current), Some(last)) = (self.current, self.last) else { return Heard::Stale };
        if boot.is_some_and(|boot| boot != current.boot) {
            return Heard::Stale;
        }
        let at = at.min(self.now).max(last);
        self.quality.record_silence(at.since(last), at.since(self.deadline));
        let wait = self.wait();
        let silence = at.since(last);
        self.traffic_span += silence;
        self.silence_max = self.silence_max.max(silence);
        self.begin_silence(at);
        self.deadline = at + wait;
        if boot.is_some() {
            self.incarnation_deadline = self.deadline;
        }
        Heard::Counted
    }

    /// The detector's suspicion, in its unit: φ for [`Aim::MistakesPerHour`](crate::Aim::MistakesPerHour),
    /// seconds of silence for [`Aim::DetectWithin`](crate::Aim::DetectWithin). Negative infinity before the
    /// first heartbeat.
    pub fn suspicion(&self, now: Time) -> f64 {
        let now = now.max(self.now).as_nanos();
        self.detector.suspicion(Time::from_nanos(now.saturating_sub(nanos(self.traffic_span))))
    }

    /// The suspicion threshold. [`Config::margin_min`] and [`Config::detection_max`] can override the
    /// deadline that it implies.
    #[doc(alias("threshold"))]
    pub const fn level(&self) -> f64 {
        self.level
    }

    /// The arrival time of the last heartbeat or message, if any, moved forward by local pauses and
    /// [`Heartbeat::early`].
    pub const fn last_heard(&self) -> Option<Time> {
        self.last
    }

    /// The peer's current process incarnation, or `None` before its first heartbeat.
    pub fn boot(&self) -> Option<BootId> {
        self.current.map(|current| current.boot)
    }

    /// Discounts a local pause of length `by` that ended at `now`.
    ///
    /// Heartbeats from that period may be unread or lost, so the wait restarts unless the peer was already
    /// suspected. Within one silence, these restarts add at most one full wait. Pauses after the third are
    /// ignored, so that an overloaded process still detects failures.
    #[doc(alias("local pause"))]
    pub fn skip(&mut self, now: Time, by: Duration) {
        self.now = self.now.max(now);
        if self.pauses == PAUSES_MAX {
            return;
        }
        self.pauses += 1;
        let wait = self.wait();
        self.last = self.last.map(|last| last + by);
        let due = self.deadline + by;
        // A peer that was overdue before the pause gets no new wait.
        let to_full_wait = if due < self.now { Duration::ZERO } else { (self.now + wait).since(due) };
        let extension = to_full_wait.min(wait.saturating_sub(self.extension));
        self.extension += extension;
        self.deadline = due + extension;
        self.incarnation_deadline += by + extension;
        self.skip_in_detector(by);
    }

    /// The detection time and false positives observed so far.
    pub const fn quality(&self) -> Quality {
        self.quality
    }

    /// Heartbeats since the peer was first heard, or last restarted.
    pub(crate) const fn samples(&self) -> u64 {
        self.samples
    }

    /// Postpones suspicion once per silence, because heartbeats may be queued.
    pub(crate) fn defer(&mut self, until: Time) {
        if !self.is_deferred {
            self.is_deferred = true;
            self.extension += until.since(self.deadline);
            self.deadline = self.deadline.max(until);
        }
    }

    /// Moves an unnoticed deadline to `now`, so that it does not count as a false positive.
    pub(crate) fn extend_deadline_to(&mut self, now: Time) {
        let by = now.since(self.deadline);
        self.extension += by;
        self.deadline += by;
    }

    fn begin_silence(&mut self, at: Time) {
        self.last = Some(at);
        self.pauses = 0;
        self.extension = Duration::ZERO;
        self.is_deferred = false;
    }

    /// The wait after an application message: the last heartbeat's wait, but at least the mean. A late
    /// heartbeat gets a short wait from its schedule, which does not apply to messages.
    fn wait(&self) -> Duration {
        let Some(last) = self.last else { return self.config.first_wait };
        let wait = self.deadline.since(last).saturating_sub(self.extension);
        wait.max(self.quality.detection.unwrap_or_default()).min(self.config.wait_max())
    }

    /// Feeds a heartbeat to the detector, after discounting the suppressed heartbeats before it.
    fn learn(&mut self, heard: Heard, at: Time, heartbeat: Heartbeat) {
        // Sequence numbers are missing while messages kept the peer alive. The heartbeat that announced the
        // suppression may be lost.
        let is_gap_covered_by_traffic = !self.traffic_span.is_zero()
            && self.current.is_some_and(|current| heartbeat.seq.wrapping_sub(current.seq) > 1);
        let follows_suppressed = heartbeat.place == Place::AfterSpared || is_gap_covered_by_traffic;
        if follows_suppressed && heard == Heard::Counted {
            if let Some(last) = self.last {
                self.learn_suppressed(at, at.since(last), heartbeat);
            }
        }
        self.feed_detector(Beat::new(at, heartbeat.seq));
        self.samples += 1;
    }

    /// Skips the gap left by suppressed heartbeats. A long silence within it is still sampled, as if it came
    /// last.
    fn learn_suppressed(&mut self, at: Time, since_life: Duration, heartbeat: Heartbeat) {
        // The gap as the detector sees it, from the last heartbeat.
        let whole = since_life + self.traffic_span;
        let silence = self.silence_max.max(since_life);
        if silence <= self.config.interval.mul_f64(SAMPLED_SILENCE_INTERVALS) {
            self.skip_in_detector(whole);
        } else if silence < whole {
            self.skip_in_detector(whole - silence);
            let began = Time::from_nanos(at.as_nanos().saturating_sub(nanos(silence)));
            // The heartbeats that were due during that silence count as lost, not as suppressed.
            let missed = nanos(silence) / nanos(self.config.interval);
            let last = self.current.map_or(0, |current| current.seq);
            self.feed_detector(Beat::new(began, heartbeat.seq.saturating_sub(missed).max(last)));
        }
    }

    fn skip_in_detector(&mut self, time: Duration) {
        self.detector.skip(time);
        if let Some(recorder) = &mut self.recorder {
            recorder.skip(time);
        }
    }

    fn feed_detector(&mut self, beat: Beat) {
        self.detector.heartbeat(beat);
        if let Some(recorder) = &mut self.recorder {
            recorder.hear(beat);
        }
    }

    /// Whether a heartbeat is from a replaced incarnation that may not return.
    ///
    /// The replacement may itself have been a delayed heartbeat of an older process. So an incarnation
    /// returns if its heartbeat is new and its successor has missed its deadline.
    fn is_stale(&self, boot: BootId, seq: u64) -> bool {
        let is_successor_alive = self.now < self.incarnation_deadline;
        let is_old = |last| compare_runs(seq, last).then(seq.cmp(&last)) != Ordering::Greater;
        self.replaced
            .iter()
            .flatten()
            .any(|earlier| earlier.boot == boot && (is_successor_alive || is_old(earlier.seq)))
    }

    /// Puts `replaced` first in the list. That drops the entry of `successor` if it has one, and the oldest
    /// entry otherwise.
    fn remember_replaced(&mut self, replaced: Incarnation, successor: BootId) {
        let dropped =
            self.replaced.iter().position(|entry| entry.is_some_and(|entry| entry.boot == successor));
        self.replaced[..=dropped.unwrap_or(REPLACED_MAX - 1)].rotate_right(1);
        self.replaced[0] = Some(replaced);
    }

    fn restart(&mut self) -> Heard {
        (self.detector, self.level) = self.config.detector();
        self.samples = 0;
        if let Some(recorder) = &mut self.recorder {
            recorder.restart();
        }
        Heard::Restarted
    }

    /// Sets the deadline after a heartbeat that was scheduled for `from`. The longest wait counts from its
    /// actual arrival.
    fn set_deadline(&mut self, from: Time) {
        let longest = self.now + self.config.wait_max();
        let soonest = from + self.config.wait_min();
        let deadline = self.detector.deadline(self.level).unwrap_or(longest);
        self.deadline = deadline.max(soonest).min(longest);
        self.incarnation_deadline = self.deadline;
    }
}

impl Monitor {
    /// Starts recording the last `beats_max` accepted heartbeats, discarding any earlier recording. The limit
    /// is clamped to between 1 and [`Trace::RECORDED_MAX`], and each heartbeat uses 32 bytes.
    pub fn record(&mut self, beats_max: usize) {
        self.recorder = Some(Box::new(Recorder::new(self.config.interval, beats_max)));
    }

    /// Returns a copy of the recording, or `None` if no recording is active.
    pub fn recording(&self) -> Option<Trace> {
        self.recorder.as_ref().map(|recorder| recorder.trace())
    }

    /// Stops recording and returns the trace, or `None` if no recording was active.
    pub fn stop_recording(&mut self) -> Option<Trace> {
        self.recorder.take().map(|recorder| recorder.trace())
    }
}

/// Compares the run parts of two sequence numbers with 16-bit serial number arithmetic.
const fn compare_runs(seq: u64, last: u64) -> Ordering {
    match ((seq >> RUN_SHIFT) as u16).wrapping_sub((last >> RUN_SHIFT) as u16) as i16 {
        ..0 => Ordering::Less,
        0 => Ordering::Equal,
        1.. => Ordering::Greater,
    }
}

/// A sequence number has its run in the bits from this one up.
pub(crate) const RUN_SHIFT: u32 = 48;
const REPLACED_MAX: usize = 4;
/// A piggybacked heartbeat is early by at most the interval divided by this.
pub(crate) const EARLY_DIVISOR: u32 = 4;
/// During suppression, gaps above this many intervals are sampled. Shorter ones are normal.
pub(crate) const SAMPLED_SILENCE_INTERVALS: f64 = 1.25;
/// The number of local pauses discounted per silence. A process can stall again before it reads its inbox.
const PAUSES_MAX: u32 = 3;
