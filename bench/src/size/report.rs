//! The goals of `./x bench size`, and its report.

use crate::report::grid;
use holdfast_types::Size;
use serde_json::{Value, json};

/// The limit for the large volume's figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// A client of the large volume waits at most three times as long as one of the small volume, or a second more.
    Wait,
    /// A check of the large volume takes at most ten times as long as one of the small volume.
    Check,
    /// The figure is only reported.
    None,
}

impl Goal {
    fn limit(self, small: f64) -> Option<f64> {
        match self {
            Self::Wait => Some((3.0 * small).max(small + 1.0)),
            Self::Check => Some(10.0 * small),
            Self::None => None,
        }
    }
}

/// A measurement of one size.
#[derive(Clone, Debug)]
pub struct Figure {
    pub step: String,
    /// The subject of the measurement, with its unit unless that is seconds.
    pub name: &'static str,
    pub goal: Goal,
    pub value: f64,
}

/// A measurement of both sizes.
pub struct Line {
    small: Figure,
    large: f64,
}

impl Line {
    fn limit(&self) -> Option<f64> {
        self.small.goal.limit(self.small.value)
    }

    fn is_met(&self) -> Option<bool> {
        self.limit().map(|limit| self.large <= limit)
    }
}

/// Pairs the figures of two runs of the same steps.
pub fn compare(small: Vec<Figure>, large: Vec<Figure>) -> Vec<Line> {
    small.into_iter().zip(large).map(|(small, large)| Line { small, large: large.value }).collect()
}

pub fn json(lines: &[Line]) -> String {
    let object = |line: &Line| {
        let Figure { step, name, value, .. } = &line.small;
        json!({ "step": step, "name": name, "small": value, "large": line.large, "goal": line.limit(), "met": line.is_met() })
    };
    format!("{:#}", Value::from_iter(lines.iter().map(object)))
}

pub fn table(lines: &[Line], gib: [u64; 2]) -> String {
    let cells = |line: &Line| {
        vec![
            format!("{}: {}", line.small.step, line.small.name),
            format!("{:.2}", line.small.value),
            format!("{:.2}", line.large),
            line.limit().map_or("-".into(), |limit| format!("{limit:.2}")),
            line.is_met().map_or("", |is_met| if is_met { "met" } else { "MISSED" }).into(),
        ]
    };
    let [small, large] = gib.map(|gib| Size(gib << 30).to_string());
    let table = grid(&["", &small, &large, "goal", ""], lines.iter().map(cells));
    format!(
        "{table}\nTimes are in seconds. A wait may take three times as long or a second more, and a check ten times as long."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_may_triple_or_take_a_second_more_and_a_check_may_take_ten_times_as_long() {
        let cases = [
            (Goal::Wait, 0.1, 1.05, Some(true)),
            (Goal::Wait, 0.1, 1.15, Some(false)),
            (Goal::Wait, 2.0, 5.9, Some(true)),
            (Goal::Wait, 2.0, 6.1, Some(false)),
            (Goal::Check, 0.01, 0.09, Some(true)),
            (Goal::Check, 0.01, 0.11, Some(false)),
            (Goal::None, 1.0, 99.0, None),
        ];
        for (goal, value, large, is_met) in cases {
            let line = Line { small: Figure { step: "step".into(), name: "name", goal, value }, large };
            assert_eq!(line.is_met(), is_met, "{goal:?}: {value} and {large}");
            assert_eq!(table(&[line], [16, 16 << 10]).contains("MISSED"), is_met == Some(false));
        }
    }
}
