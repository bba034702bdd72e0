//! Curves and bars as SVG. Nothing is styled here but by class: pages run without inline styles.

use maud::{Html, html};

/// Size of a chart in its own units.
const WIDTH: u64 = 600;
const HEIGHT: u64 = 140;
/// Intervals of the time axis.
const TICKS: u64 = 4;

/// One curve.
pub(crate) struct Curve<'a> {
    pub(crate) name: &'a str,
    /// Time and value, ascending by time.
    pub(crate) points: Vec<(u64, u64)>,
}

/// The lowest number with one digit and zeros behind it that is not below this one.
fn round_up(value: u64) -> u64 {
    let mut unit = 1u64;
    while value / unit >= 10 {
        unit *= 10;
    }
    value.div_ceil(unit).max(1) * unit
}

/// Where a curve goes, as the points of a polyline.
fn points(curve: &Curve<'_>, (from, to): (u64, u64), most: u64) -> String {
    let width = (to - from).max(1);
    let place = |(at, value): &(u64, u64)| {
        let x = at.saturating_sub(from) * WIDTH / width;
        let y = HEIGHT
            - u64::try_from(u128::from(*value) * u128::from(HEIGHT) / u128::from(most))
                .unwrap_or(HEIGHT)
                .min(HEIGHT);
        format!("{x},{y}")
    };
    let places: Vec<String> = curve.points.iter().map(place).collect();
    places.join(" ")
}

/// A label of the time axis. The script shows it in local time.
fn time_of_day(unix_s: u64) -> Html {
    let at = time::OffsetDateTime::from_unix_timestamp(unix_s.cast_signed());
    let at = at.unwrap_or(time::OffsetDateTime::UNIX_EPOCH);
    let short = format!("{:02}:{:02}", at.hour(), at.minute());
    html! { time .minute datetime={ (at.date()) "T" (short) "Z" } { (short) " UTC" } }
}

/// Curves over the same time and with the same scale, with their newest values in words.
pub(crate) fn chart(
    title: &str,
    (from, to): (u64, u64),
    curves: &[Curve<'_>],
    words: impl Fn(u64) -> String,
) -> Html {
    let values = curves.iter().flat_map(|curve| &curve.points);
    let highest = values.map(|(_, value)| *value).max().unwrap_or_default();
    let most = round_up(highest);
    let newest = |curve: &Curve<'_>| curve.points.last().map_or(0, |(_, value)| *value);
    html! {
        figure .chart {
            figcaption {
                strong { (title) }
                @for (at, curve) in curves.iter().enumerate() {
                    span class={ "key curve" (at) } { (curve.name) " " (words(newest(curve))) }
                }
                span .scale { "up to " (words(most)) }
            }
            svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                aria-label={ (title) ", " (words(highest)) " at most" } {
                line .grid x1="0" x2=(WIDTH) y1=(HEIGHT / 2) y2=(HEIGHT / 2) {}
                line .grid x1="0" x2=(WIDTH) y1=(HEIGHT) y2=(HEIGHT) {}
                @for x in (1..TICKS).map(|tick| WIDTH * tick / TICKS) {
                    line .grid x1=(x) x2=(x) y1="0" y2=(HEIGHT) {}
                }
                @for (at, curve) in curves.iter().enumerate() {
                    polyline class={ "curve" (at) } points=(points(curve, (from, to), most)) {}
                }
            }
            div .axis { @for tick in 0..=TICKS { (time_of_day(from + (to - from) * tick / TICKS)) } }
        }
    }
}

/// A span of time within a longer one; an empty span is a mark. All in ms.
pub(crate) fn bar(class: &str, (from, to): (i64, i64), (begin, end): (i64, i64)) -> Html {
    let whole = (end - begin).max(1);
    let part = |at: i64| (at.clamp(begin, end) - begin) * 1000 / whole;
    let (x, width) = (part(from), (part(to) - part(from)).max(6));
    html! {
        svg .bar viewBox="0 0 1000 10" preserveAspectRatio="none" aria-hidden="true" {
            line .grid x1="0" x2="1000" y1="5" y2="5" {}
            rect class=(class) x=(x.min(1000 - width)) y="1" width=(width) height="8" {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn curves_fill_their_chart() {
        let curve = Curve {
            name: "a",
            points: vec![(100, 0), (150, 5), (200, 10)],
        };
        assert_eq!(points(&curve, (100, 200), 10), "0,140 300,70 600,0");
        for (value, rounded) in [(0, 1), (1, 1), (9, 9), (11, 20), (101, 200), (999, 1000)] {
            assert_eq!(round_up(value), rounded);
        }
        let text = chart("Requests", (100, 200), &[curve], |value| value.to_string()).into_string();
        assert!(text.contains("Requests, 10 at most"), "{text}");
        assert!(text.contains("1970-01-01T00:03Z"), "{text}");
        assert!(
            !text.contains("style="),
            "the policy lets no inline style through"
        );
    }

    #[test]
    fn a_mark_at_the_end_is_seen() {
        let text = bar("x", (50, 50), (-50, 50)).into_string();
        assert!(
            text.contains("x=\"994\"") && text.contains("width=\"6\""),
            "{text}"
        );
    }
}
