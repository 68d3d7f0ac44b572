//! The ratio of two contenders' figures, with its 95 % confidence interval.

use std::fmt;

/// The 97.5th percentile of Student's t distribution, from one degree of freedom upwards. Further degrees use the last
/// value, which widens their intervals by at most a tenth.
const STUDENT: [f64; 14] =
    [12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23, 2.20, 2.18, 2.16, 2.14];

pub(super) struct Ratio {
    estimate: f64,
    /// `None` after a single start.
    interval: Option<(f64, f64)>,
}

/// Interpolates between the two nearest values. There must be at least one value.
pub(crate) fn percentile(values: &[f64], percent: usize) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let position = (sorted.len() - 1) * percent;
    let (below, above) = (sorted[position / 100], sorted[position.div_ceil(100)]);
    below + (above - below) * (position % 100) as f64 / 100.0
}

// === impl Ratio ===

impl Ratio {
    /// Pairs the rounds of each start. A start counts once, with the median of its pairs, because its rounds are not
    /// independent. Returns `None` if no pair has two positive values.
    pub(super) fn of(ours: &[Vec<f64>], theirs: &[Vec<f64>]) -> Option<Self> {
        let of_start = |(ours, theirs): (&Vec<f64>, &Vec<f64>)| {
            let pairs = ours.iter().zip(theirs).map(|(one, other)| one.ln() - other.ln());
            let logarithms: Vec<f64> = pairs.filter(|logarithm| logarithm.is_finite()).collect();
            (!logarithms.is_empty()).then(|| percentile(&logarithms, 50))
        };
        let starts: Vec<f64> = ours.iter().zip(theirs).filter_map(of_start).collect();
        let (freedom, count) = (starts.len().checked_sub(1)?, starts.len() as f64);
        let mean = starts.iter().sum::<f64>() / count;
        let interval = STUDENT.iter().take(freedom).next_back().map(|student| {
            let variance = starts.iter().map(|start| (start - mean).powi(2)).sum::<f64>() / (count - 1.0);
            let margin = student * (variance / count).sqrt();
            ((mean - margin).exp(), (mean + margin).exp())
        });
        Some(Self { estimate: mean.exp(), interval })
    }

    fn verdict(&self) -> &'static str {
        match self.interval {
            Some((low, _)) if low > 1.0 => "higher",
            Some((_, high)) if high < 1.0 => "lower",
            Some(_) => "no clear difference",
            None => "from one start",
        }
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let interval = self.interval.map(|(low, high)| format!(" [{low:.3}, {high:.3}]")).unwrap_or_default();
        write!(f, "{:.3}{interval} {}", self.estimate, self.verdict())
    }
}

#[cfg(test)]
mod tests {
    use berth_process::entropy::Entropy;

    use super::*;

    /// Counts a verdict in 1,000 comparisons on a machine whose speed varies by half. Each process is up to 2 % off for
    /// its whole life, and one round in twenty stalls.
    fn verdicts(slowdown: f64, verdict: &str) -> usize {
        let random = Entropy::seeded(1);
        let noise = |percent: f64| 1.0 + percent * (random.below(2_001) as f64 - 1_000.0) / 100_000.0;
        let start = |_| {
            let (new, old) = (slowdown * noise(2.0), noise(2.0));
            let time = |cost: f64| cost * noise(3.0) * if random.below(20) == 0 { 4.0 } else { 1.0 };
            (0..9).map(|_| noise(50.0)).map(|machine| (time(new * machine), time(old * machine))).unzip()
        };
        let compare = |_| {
            let (new, old): (Vec<Vec<f64>>, Vec<Vec<f64>>) = (0..6).map(start).unzip();
            Ratio::of(&new, &old).unwrap().verdict()
        };
        (0..1_000).map(compare).filter(|found| *found == verdict).count()
    }

    #[test]
    fn a_slowdown_of_five_percent_is_found() {
        assert!(verdicts(1.05, "higher") > 950);
    }

    #[test]
    fn equal_programs_seem_to_differ_in_one_comparison_of_twenty() {
        assert!((925..975).contains(&verdicts(1.0, "no clear difference")));
    }

    #[test]
    fn one_start_has_no_interval_and_zeros_have_no_ratio() {
        assert_eq!(Ratio::of(&[vec![3.0]], &[vec![2.0]]).unwrap().to_string(), "1.500 from one start");
        assert!(Ratio::of(&[vec![0.0]], &[vec![0.0]]).is_none());
    }
}
