//! Prometheus's text format.

use std::fmt::{Display, Write as _};

use platform::meter::Meter;
use types::latency::BOUNDS_US;

/// Escaped labels, without their braces.
#[derive(Clone, Default)]
pub struct Labels(String);

impl Labels {
    pub fn of(name: &str, value: impl Display) -> Labels {
        Labels::default().and(name, value)
    }

    /// Returns these labels with one more label appended.
    pub fn and(&self, name: &str, value: impl Display) -> Labels {
        let value = value.to_string().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        Labels(format!("{}{}{name}=\"{value}\"", self.0, if self.0.is_empty() { "" } else { "," }))
    }
}

/// A page of metrics. A name that ends in `_total` is a counter, any other a gauge.
#[derive(Default)]
pub struct Page(pub String);

impl Page {
    pub fn one(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, help, [(Labels::default(), value)]);
    }

    /// A metric with a series for each set of labels.
    pub fn family(&mut self, name: &str, help: &str, series: impl IntoIterator<Item = (Labels, impl Display)>) {
        self.heading(name, help, if name.ends_with("_total") { "counter" } else { "gauge" });
        series.into_iter().for_each(|(labels, value)| self.sample(name, &labels, value));
    }

    /// The histogram `NAME_duration_seconds` and the gauge `NAMEs_in_flight`; `what` names the operations.
    pub fn meters(&mut self, name: &str, what: &str, series: &[(Labels, &Meter)]) {
        let histogram = format!("{name}_duration_seconds");
        self.heading(&histogram, &format!("Latency of {what}."), "histogram");
        series.iter().for_each(|(labels, meter)| self.histogram(&histogram, labels, meter));
        let in_flight = series.iter().map(|(labels, meter)| (labels.clone(), meter.in_flight()));
        self.family(&format!("{name}s_in_flight"), &format!("Queued or running {what}."), in_flight);
    }

    /// Of the meter's bounds, only 1, 2.5 and 5 of each decade from 100 µs to 10 s are shown.
    fn histogram(&mut self, name: &str, labels: &Labels, meter: &Meter) {
        let histogram = meter.histogram();
        let bucket = format!("{name}_bucket");
        let mut within = 0;
        for (index, bound_us) in BOUNDS_US.iter().enumerate() {
            within += histogram.counts().get(index).unwrap_or(&0);
            let digits = bound_us / 10u64.pow(bound_us.ilog10() - 1);
            if (100..=10_000_000).contains(bound_us) && [10, 25, 50].contains(&digits) {
                self.sample(&bucket, &labels.and("le", *bound_us as f64 / 1e6), within);
            }
        }
        self.sample(&bucket, &labels.and("le", "+Inf"), histogram.count());
        self.sample(&format!("{name}_sum"), labels, meter.sum().as_secs_f64());
        self.sample(&format!("{name}_count"), labels, histogram.count());
    }

    fn heading(&mut self, name: &str, help: &str, kind: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn sample(&mut self, name: &str, Labels(labels): &Labels, value: impl Display) {
        let _ = match labels.is_empty() {
            true => writeln!(self.0, "{name} {value}"),
            false => writeln!(self.0, "{name}{{{labels}}} {value}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_labels_are_escaped() {
        let mut page = Page::default();
        let meter = Meter::default();
        [2, 3, 99_000].into_iter().for_each(|ms| meter.record(std::time::Duration::from_millis(ms)));
        page.meters("read", "reads", &[(Labels::of("path", "a\"\\\n"), &meter)]);
        for (bound, count) in [("0.001", 0), ("0.0025", 1), ("10", 2), ("+Inf", 3)] {
            let line = format!(r#"read_duration_seconds_bucket{{path="a\"\\\n",le="{bound}"}} {count}"#);
            assert!(page.0.lines().any(|written| written == line), "{line}");
        }
    }
}
