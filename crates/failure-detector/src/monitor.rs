use std::cmp::Ordering;
use std::time::Duration;

use quorate_core::{BootId, Time};

use crate::detector::nanos;
#[cfg(feature = "trace")]
use crate::trace::{Recorder, Trace};
use crate::{AnyDetector, Beat, Config, Detector, Error, Heartbeat, Place, Quality};

/// A failure detector for one peer that handles duplicates, restarts, clock steps and local pauses.
///
/// It does no I/O: the caller supplies heartbeats and the time. The peer has [`Config::first_wait`] to send its first
/// heartbeat.
///
/// ```
/// use std::time::Duration;
/// use quorate_failure_detector::protocol::Heard;
/// use quorate_failure_detector::{BootId, Config, Monitor, Time};
///
/// let config = Config::for_mistakes_per_hour(1.0).every(Duration::from_millis(100));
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
/// - A new process incarnation ([`BootId`]) resets the history. So does a new run number in the top 16 bits of the
///   sequence number ([`Watcher::numbered_in_run`](crate::Watcher::numbered_in_run)).
/// - The last four replaced incarnations are remembered, and their heartbeats are stale. One is accepted again if its
///   sequence number is new and its replacement missed its deadline, so a delayed heartbeat cannot lock out a live
///   peer. Responses to calls have no boot ID and do not extend that deadline.
/// - If the clock steps back, time holds until it catches up. Heartbeats in that period prove liveness but are not
///   sampled.
/// - [`skip`](Self::skip) discounts up to three local pauses per silence.
/// - [`sign_of_life`](Self::sign_of_life) resets the timeout without adding a sample. While heartbeats are suppressed
///   ([`Place::AfterSpared`]), only silences above 1.25 intervals are sampled.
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
    /// How long after the last heartbeat that was: the detector knows heartbeats alone.
    lived_on: Duration,
    /// The longest silence since the last heartbeat that another sign of life ended.
    silence: Duration,
    /// The pauses of this process that were taken off the silence.
    pauses: u32,
    /// Deadline extensions granted for local stalls since the last sign of life.
    lent: Duration,
    /// Whether the judgement was put off since then.
    is_deferred: bool,
    current: Option<(BootId, u64)>,
    /// The deadline based only on messages with a boot ID. Responses have none, so they cannot decide between
    /// incarnations.
    named_until: Time,
    /// Heartbeats that the detector has taken in since it began anew.
    learned: u64,
    /// The boots before, newest first, each with its last number.
    retired: [Option<(BootId, u64)>; RETIRED_MAX],
    quality: Quality,
    #[cfg(feature = "trace")]
    recorder: Option<Box<Recorder>>,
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
            lived_on: Duration::ZERO,
            silence: Duration::ZERO,
            pauses: 0,
            lent: Duration::ZERO,
            is_deferred: false,
            current: None,
            named_until: Time::ZERO,
            learned: 0,
            retired: [None; RETIRED_MAX],
            quality: Quality::default(),
            #[cfg(feature = "trace")]
            recorder: None,
        }
    }

    /// Records an on-schedule heartbeat. `boot` must change when the peer restarts, and `seq` must increase by one per
    /// interval.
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
        let heartbeat = if now < self.now { heartbeat.out_of_time() } else { heartbeat };
        self.now = self.now.max(now);
        let seq = heartbeat.seq;
        if heartbeat.place == Place::Between {
            return match self.current {
                Some((current, last)) if current == boot && runs(seq, last) == Ordering::Equal => {
                    if seq <= last {
                        return Heard::Repeated;
                    }
                    self.current = Some((boot, seq));
                    self.sign_of_life(now, Some(boot))
                }
                _ => Heard::Stale,
            };
        }
        let early = heartbeat.early.min(self.config.interval / EARLY_PARTS);
        let at = (self.now + early).max(self.last.unwrap_or_default());
        let heard = match self.current {
            Some((current, last)) if current == boot => match runs(seq, last) {
                Ordering::Less => return Heard::Stale,
                Ordering::Equal if seq <= last => return Heard::Repeated,
                Ordering::Equal => {
                    let silence = at.since(self.last.unwrap_or(at));
                    self.quality.lived(silence, self.now.since(self.deadline));
                    Heard::Counted
                }
                Ordering::Greater => self.restart(),
            },
            _ if self.is_stale(boot, seq) => return Heard::Stale,
            Some(replaced) => {
                self.retire(replaced, boot);
                self.restart()
            }
            None => Heard::Counted,
        };
        self.quality.heartbeats += 1;
        self.learn(heard, at, heartbeat);
        self.current = Some((boot, seq));
        self.begin_silence(at);
        self.lived_on = Duration::ZERO;
        self.silence = Duration::ZERO;
        self.set_deadline(at);
        self.quality.wait(self.deadline.since(self.now));
        heard
    }

    /// Records an application message: resets the timeout without adding a timing sample.
    ///
    /// A `boot` of `None` means the current incarnation. Returns [`Heard::Stale`] for another incarnation, or before
    /// the first heartbeat.
    pub fn sign_of_life(&mut self, now: Time, boot: Option<BootId>) -> Heard {
        self.sign_of_life_at(now, now, boot)
    }

    /// The same of what arrived at a moment in the past: the silence starts again from there.
    pub(crate) fn sign_of_life_at(&mut self, now: Time, at: Time, boot: Option<BootId>) -> Heard {
        self.now = self.now.max(now);
        let (Some((current, _)), Some(last)) = (self.current, self.last) else { return Heard::Stale };
        if boot.is_some_and(|boot| boot != current) {
            return Heard::Stale;
        }
        let at = at.min(self.now).max(last);
        self.quality.lived(at.since(last), at.since(self.deadline));
        let wait = self.wait();
        let silence = at.since(last);
        self.lived_on += silence;
        self.silence = self.silence.max(silence);
        self.begin_silence(at);
        self.deadline = at + wait;
        if boot.is_some() {
            self.named_until = self.deadline;
        }
        Heard::Counted
    }

    /// The detector's suspicion, in its unit: φ for [`Aim::MistakesPerHour`](crate::Aim::MistakesPerHour), seconds of silence
    /// for [`Aim::DetectWithin`](crate::Aim::DetectWithin). Negative infinity before the first heartbeat.
    pub fn suspicion(&self, now: Time) -> f64 {
        let now = now.max(self.now).as_nanos();
        self.detector.suspicion(Time::from_nanos(now.saturating_sub(nanos(self.lived_on))))
    }

    /// The suspicion threshold. [`Config::margin_min`] and [`Config::detection_max`] can override the deadline that it
    /// implies.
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
        self.current.map(|(boot, _)| boot)
    }

    /// Discounts a local pause of length `by` that ended at `now`.
    ///
    /// Heartbeats from that period may be unread or lost, so the wait restarts unless the peer was already suspected.
    /// Within one silence, these restarts add at most one full wait. Pauses after the third are ignored, so that an
    /// overloaded process still detects failures.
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
        let anew = if due < self.now { Duration::ZERO } else { (self.now + wait).since(due) };
        let lent = anew.min(wait.saturating_sub(self.lent));
        self.lent += lent;
        self.deadline = due + lent;
        self.named_until += by + lent;
        self.pass_over(by);
    }

    /// The detection time and false positives observed so far.
    pub const fn quality(&self) -> Quality {
        self.quality
    }

    /// Heartbeats since the peer was first heard, or last restarted.
    pub(crate) const fn learned(&self) -> u64 {
        self.learned
    }

    /// Postpones suspicion once per silence, because heartbeats may be queued.
    pub(crate) fn defer(&mut self, until: Time) {
        if !std::mem::replace(&mut self.is_deferred, true) {
            self.lent += until.since(self.deadline);
            self.deadline = self.deadline.max(until);
        }
    }

    /// Moves an unnoticed deadline to `now`, so that it does not count as a false positive.
    pub(crate) fn excuse(&mut self, now: Time) {
        let by = now.since(self.deadline);
        self.lent += by;
        self.deadline += by;
    }

    fn begin_silence(&mut self, at: Time) {
        self.last = Some(at);
        self.pauses = 0;
        self.lent = Duration::ZERO;
        self.is_deferred = false;
    }

    /// The wait after an application message: the last heartbeat's wait, but at least the mean. A late heartbeat gets a
    /// short wait from its schedule, which does not apply to messages.
    fn wait(&self) -> Duration {
        let Some(last) = self.last else { return self.config.first_wait };
        let wait = self.deadline.since(last).saturating_sub(self.lent);
        wait.max(self.quality.detection.unwrap_or_default()).min(self.config.wait_max())
    }

    /// Shows the detector the heartbeat, and what came before it.
    fn learn(&mut self, heard: Heard, at: Time, heartbeat: Heartbeat) {
        // Numbers are missing, and other messages kept the peer alive meanwhile: the heartbeat that would have told that
        // some were spared may be the one that was lost.
        let lost_among_spared = !self.lived_on.is_zero()
            && self.current.is_some_and(|(_, last)| heartbeat.seq.wrapping_sub(last) > 1);
        let after_spared = heartbeat.place == Place::AfterSpared || lost_among_spared;
        if let (true, Heard::Counted, Some(last)) = (after_spared, heard, self.last) {
            self.learn_spared(at, at.since(last), heartbeat);
        }
        self.show(Beat::new(at, heartbeat.seq));
        self.learned += 1;
    }

    /// Skips the gap left by suppressed heartbeats. A long silence within it is still sampled, as if it came last.
    fn learn_spared(&mut self, at: Time, since_life: Duration, heartbeat: Heartbeat) {
        // What the detector last heard was a heartbeat, so that this is the whole time since.
        let whole = since_life + self.lived_on;
        let silence = self.silence.max(since_life);
        if silence <= self.config.interval.mul_f64(SPARED_INTERVALS) {
            self.pass_over(whole);
        } else if silence < whole {
            self.pass_over(whole - silence);
            let began = Time::from_nanos(at.as_nanos().saturating_sub(nanos(silence)));
            // The numbers that were due in the silence are missing for it, and not because they were spared.
            let missed = nanos(silence) / nanos(self.config.interval);
            let last = self.current.map_or(0, |(_, last)| last);
            self.show(Beat::new(began, heartbeat.seq.saturating_sub(missed).max(last)));
        }
    }

    fn pass_over(&mut self, time: Duration) {
        self.detector.skip(time);
        #[cfg(feature = "trace")]
        if let Some(recorder) = &mut self.recorder {
            recorder.skip(time);
        }
    }

    fn show(&mut self, beat: Beat) {
        self.detector.heartbeat(beat);
        #[cfg(feature = "trace")]
        if let Some(recorder) = &mut self.recorder {
            recorder.hear(beat);
        }
    }

    /// Whether the boot was replaced and has no claim to come back.
    fn is_stale(&self, boot: BootId, seq: u64) -> bool {
        let is_heard = self.now < self.named_until;
        let is_old = |last| runs(seq, last).then(seq.cmp(&last)) != Ordering::Greater;
        self.retired.iter().flatten().any(|(retired, last)| *retired == boot && (is_heard || is_old(*last)))
    }

    /// Remembers the boot that is replaced, in the place of the one that replaces it if that was retired, and of the
    /// oldest otherwise.
    fn retire(&mut self, replaced: (BootId, u64), by: BootId) {
        let place = self.retired.iter().position(|retired| retired.is_some_and(|(boot, _)| boot == by));
        self.retired[..=place.unwrap_or(RETIRED_MAX - 1)].rotate_right(1);
        self.retired[0] = Some(replaced);
    }

    fn restart(&mut self) -> Heard {
        (self.detector, self.level) = self.config.detector();
        self.learned = 0;
        #[cfg(feature = "trace")]
        if let Some(recorder) = &mut self.recorder {
            recorder.restart();
        }
        Heard::Restarted
    }

    /// After a heartbeat that counts from then. The longest wait counts from when it came.
    fn set_deadline(&mut self, from: Time) {
        let longest = self.now + self.config.wait_max();
        let soonest = from + self.config.wait_min();
        let deadline = self.detector.deadline(self.level).unwrap_or(longest);
        self.deadline = deadline.max(soonest).min(longest);
        self.named_until = self.deadline;
    }
}

#[cfg(feature = "trace")]
#[cfg_attr(docsrs, doc(cfg(feature = "trace")))]
impl Monitor {
    /// Starts recording the last `beats_max` accepted heartbeats, discarding any earlier recording. The limit is
    /// clamped to between 1 and [`Trace::RECORDED_MAX`], and each heartbeat uses 32 bytes.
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
const fn runs(seq: u64, last: u64) -> Ordering {
    match ((seq >> RUN_SHIFT) as u16).wrapping_sub((last >> RUN_SHIFT) as u16) as i16 {
        ..0 => Ordering::Less,
        0 => Ordering::Equal,
        1.. => Ordering::Greater,
    }
}

/// The run lies above this bit of a number.
pub(crate) const RUN_SHIFT: u32 = 48;
const RETIRED_MAX: usize = 4;
/// No heartbeat is sent earlier than this part of an interval.
pub(crate) const EARLY_PARTS: u32 = 4;
/// During suppression, gaps above this many intervals are sampled. Shorter ones are normal.
pub(crate) const SPARED_INTERVALS: f64 = 1.25;
/// The number of local pauses discounted per silence. A process can stall again before it reads its inbox.
const PAUSES_MAX: u32 = 3;
