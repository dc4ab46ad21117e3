//! Line charts as SVG.

use std::fmt::Write;

const WIDTH: f64 = 860.0;
const HEIGHT: f64 = 440.0;
/// Space for the labels at the left.
const LEFT: f64 = 70.0;
/// Space for the legend.
const RIGHT: f64 = 190.0;
/// Space for the title.
const TOP: f64 = 40.0;
/// Space for the labels below.
const BOTTOM: f64 = 50.0;

/// The scale of an axis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scale {
    Linear,
    /// For values above 0.
    Logarithmic,
}

#[derive(Clone, Debug)]
pub(super) struct Axis {
    pub(super) title: &'static str,
    pub(super) scale: Scale,
    /// Values with a label and a line across the chart, ascending; the first and the last one bound the chart.
    pub(super) ticks: Vec<(f64, String)>,
}

#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) name: String,
    pub(super) colour: &'static str,
    /// In pixels.
    pub(super) width: u32,
    pub(super) points: Vec<(f64, f64)>,
}

impl Axis {
    /// An axis with a mark at each power of ten that the values need.
    pub(super) fn logarithmic(title: &'static str, values: impl Iterator<Item = f64>) -> Axis {
        let powers: Vec<f64> = values.filter(|value| *value > 0.0).map(f64::log10).collect();
        let least = powers.iter().copied().fold(f64::INFINITY, f64::min).floor().clamp(-9.0, 12.0) as i32;
        let most = powers.iter().copied().fold(f64::NEG_INFINITY, f64::max).ceil().clamp(-9.0, 12.0) as i32;
        let ticks = (least..=most.max(least + 1)).map(|power| {
            let tick = 10_f64.powi(power);
            (tick, format!("{tick}"))
        });
        Axis { title, scale: Scale::Logarithmic, ticks: ticks.collect() }
    }

    /// An axis from 0 to at least `most`, with at most ten steps of a round size.
    pub(super) fn linear(title: &'static str, most: f64) -> Axis {
        let most = most.max(10.0);
        let unit = 10_f64.powf((most / 10.0).log10().floor());
        let step =
            [1.0, 2.0, 5.0].into_iter().find(|factor| most <= 10.0 * factor * unit).unwrap_or(10.0) * unit;
        let ticks = (0..=(most / step).ceil() as u32).map(|number| f64::from(number) * step);
        Axis { title, scale: Scale::Linear, ticks: ticks.map(|tick| (tick, format!("{tick}"))).collect() }
    }

    /// The position of a value between both ends, from 0 to 1.
    fn position(&self, value: f64) -> f64 {
        let on = |value: f64| match self.scale {
            Scale::Linear => value,
            Scale::Logarithmic => value.log10(),
        };
        let ends = [self.ticks.first(), self.ticks.last()].map(|tick| tick.map_or(0.0, |tick| on(tick.0)));
        ((on(value) - ends[0]) / (ends[1] - ends[0])).clamp(0.0, 1.0)
    }
}

/// Places panels below each other.
pub(super) fn document(panels: &[String]) -> String {
    let height = HEIGHT * panels.len() as f64;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" \
         font-size=\"12\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    );
    for (number, panel) in panels.iter().enumerate() {
        svg += &format!("<g transform=\"translate(0 {})\">\n{panel}</g>\n", HEIGHT * number as f64);
    }
    svg + "</svg>\n"
}

/// A document with one panel.
pub(super) fn chart(
    title: &str,
    x_axis: &Axis,
    y_axis: &Axis,
    lines: &[Line],
) -> Result<String, std::fmt::Error> {
    Ok(document(&[panel(title, x_axis, y_axis, lines, &[])?]))
}

/// Draws the lines, with a legend beside them. `shaded` are ranges of the x axis.
pub(super) fn panel(
    title: &str,
    x_axis: &Axis,
    y_axis: &Axis,
    lines: &[Line],
    shaded: &[(f64, f64)],
) -> Result<String, std::fmt::Error> {
    let x = |value: f64| LEFT + x_axis.position(value) * (WIDTH - LEFT - RIGHT);
    let y = |value: f64| HEIGHT - BOTTOM - y_axis.position(value) * (HEIGHT - TOP - BOTTOM);
    let (end, floor) = (WIDTH - RIGHT, HEIGHT - BOTTOM);
    let mut svg = format!("<text x=\"{LEFT}\" y=\"22\" font-size=\"15\">{title}</text>\n");
    for (from, to) in shaded {
        writeln!(svg, "<path d=\"M{:.1} {TOP}V{floor}H{:.1}V{TOP}\" fill=\"#e4ebf3\"/>", x(*from), x(*to))?;
    }
    for (value, label) in &x_axis.ticks {
        let x = x(*value);
        writeln!(svg, "<path d=\"M{x:.1} {TOP}V{floor}\" stroke=\"#ddd\"/>")?;
        writeln!(svg, "<text x=\"{x:.1}\" y=\"{}\" text-anchor=\"middle\">{label}</text>", floor + 17.0)?;
    }
    for (value, label) in &y_axis.ticks {
        let y = y(*value);
        writeln!(svg, "<path d=\"M{LEFT} {y:.1}H{end}\" stroke=\"#ddd\"/>")?;
        writeln!(svg, "<text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{label}</text>", LEFT - 6.0, y + 4.0)?;
    }
    let middle = ((LEFT + end) / 2.0, (TOP + floor) / 2.0);
    writeln!(
        svg,
        "<text x=\"{}\" y=\"{}\" text-anchor=\"middle\">{}</text>",
        middle.0,
        HEIGHT - 12.0,
        x_axis.title
    )?;
    writeln!(
        svg,
        "<text transform=\"translate(16 {}) rotate(-90)\" text-anchor=\"middle\">{}</text>",
        middle.1, y_axis.title
    )?;
    for (number, line) in lines.iter().enumerate() {
        let points: Vec<String> =
            line.points.iter().map(|point| format!("{:.1},{:.1}", x(point.0), y(point.1))).collect();
        let stroke = format!("stroke=\"{}\" stroke-width=\"{}\" fill=\"none\"", line.colour, line.width);
        writeln!(svg, "<polyline points=\"{}\" {stroke}/>", points.join(" "))?;
        let (x, y) = (end + 14.0, TOP + 10.0 + 20.0 * number as f64);
        writeln!(svg, "<path d=\"M{x} {y}h24\" {stroke}/>")?;
        writeln!(svg, "<text x=\"{}\" y=\"{}\">{}</text>", x + 30.0, y + 4.0, line.name)?;
    }
    Ok(svg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linear_axis_ends_at_a_round_number() {
        for (most, step, end) in [(0.0, 1.0, 10.0), (600.0, 100.0, 600.0), (43_210.0, 5_000.0, 45_000.0)] {
            let ticks = Axis::linear("", most).ticks;
            assert_eq!((ticks[1].0, ticks[ticks.len() - 1].0), (step, end));
        }
    }

    #[test]
    fn points_follow_the_axis_scale() -> Result<(), std::fmt::Error> {
        let x_axis = Axis::logarithmic("a second", [20.0, 900.0].into_iter());
        let ticks: Vec<f64> = x_axis.ticks.iter().map(|tick| tick.0).collect();
        assert_eq!(ticks, [10.0, 100.0, 1_000.0]);
        let y_axis = Axis {
            title: "ms",
            scale: Scale::Linear,
            ticks: vec![(0.0, "0".to_owned()), (10.0, "10".to_owned())],
        };
        let line = Line {
            name: "one".to_owned(),
            colour: "red",
            width: 2,
            points: vec![(100.0, 5.0), (1_000.0, 10.0)],
        };
        let svg = chart("title", &x_axis, &y_axis, &[line])?;
        // The middle of the chart, then its upper right corner.
        assert!(svg.contains("points=\"370.0,215.0 670.0,40.0\""), "{svg}");
        Ok(())
    }
}
