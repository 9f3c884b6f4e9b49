//! Draws costs over sizes, as SVG. It has its own background, so that it can be read on a dark page.

use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result};

const COLOURS: [&str; 5] = ["#0969da", "#bc4c00", "#8250df", "#1a7f37", "#57606a"];
/// The edges of the area with the lines.
const LEFT: f64 = 60.0;
const RIGHT: f64 = 480.0;
const TOP: f64 = 40.0;
const BOTTOM: f64 = 260.0;

/// The costs of a system.
pub struct Line {
    pub name: String,
    /// Sizes, ascending, with their costs.
    pub points: Vec<(f64, f64)>,
}

/// The spacing of costs. That of sizes is always logarithmic.
#[derive(Clone, Copy)]
pub enum Spacing {
    Linear,
    Logarithmic,
}

/// Writes a plot into a file.
pub fn write(path: &Path, cost_title: &str, size_title: &str, spacing: Spacing, lines: &[Line]) -> Result<()> {
    eprintln!("the plot is {}", path.display());
    let svg = draw(cost_title, size_title, spacing, lines)?;
    std::fs::write(path, svg).with_context(|| format!("write {}", path.display()))
}

fn draw(cost_title: &str, size_title: &str, spacing: Spacing, lines: &[Line]) -> Result<String> {
    let points = || lines.iter().flat_map(|line| &line.points);
    let mut sizes: Vec<f64> = points().map(|point| point.0).collect();
    sizes.sort_by(f64::total_cmp);
    sizes.dedup();
    let least = sizes.first().copied().unwrap_or(1.0);
    let most = sizes.last().copied().unwrap_or(1.0);
    let highest = points().map(|point| point.1).fold(1.0, f64::max);
    let lowest = points().map(|point| point.1).fold(highest, f64::min);
    let (ticks, place): (Vec<f64>, fn(f64) -> f64) = match spacing {
        Spacing::Linear => ((0..=5).map(|n| f64::from(n) * (highest / 5.0).ceil()).collect(), |cost| cost),
        Spacing::Logarithmic => {
            let powers = lowest.max(0.01).log10().floor() as i32..=highest.log10().floor() as i32 + 1;
            (powers.map(|power| 10f64.powi(power)).collect(), f64::ln)
        }
    };
    let bottom = place(ticks[0]);
    let top = place(ticks[ticks.len() - 1]);
    let x = |size: f64| LEFT + (RIGHT - LEFT) * (size / least).ln() / (most / least).ln().max(f64::EPSILON);
    let y = |cost: f64| BOTTOM - (BOTTOM - TOP) * (place(cost) - bottom) / (top - bottom);
    let mut svg = String::new();
    writeln!(
        svg,
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 680 310" width="680" font-family="sans-serif" font-size="13">"#
    )?;
    writeln!(svg, r#"<rect width="680" height="310" fill="white"/><text x="20" y="20">{cost_title}</text>"#)?;
    writeln!(svg, r#"<text x="270" y="300" text-anchor="middle">{size_title}</text>"#)?;
    for cost in ticks {
        writeln!(svg, r#"<path d="M{LEFT} {:.1}H{RIGHT}" stroke="lightgray"/>"#, y(cost))?;
        writeln!(svg, r#"<text x="50" y="{:.1}" text-anchor="end">{cost}</text>"#, y(cost) + 4.0)?;
    }
    for size in &sizes {
        writeln!(svg, r#"<text x="{:.1}" y="280" text-anchor="middle">{size}</text>"#, x(*size))?;
    }
    for ((line, colour), row) in lines.iter().zip(COLOURS).zip(0..) {
        let mut path = String::new();
        for &(size, cost) in &line.points {
            writeln!(svg, r#"<circle cx="{:.1}" cy="{:.1}" r="3" fill="{colour}"/>"#, x(size), y(cost))?;
            write!(path, "{:.1},{:.1} ", x(size), y(cost))?;
        }
        writeln!(svg, r#"<polyline points="{}" fill="none" stroke="{colour}" stroke-width="2"/>"#, path.trim_end())?;
        writeln!(svg, r#"<text x="500" y="{}" fill="{colour}">{}</text>"#, 60 + 20 * row, line.name)?;
    }
    Ok(svg + "</svg>\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_spaced_by_their_logarithm_and_costs_start_at_zero() {
        let line = Line { name: "Narthex".to_owned(), points: vec![(0.1, 0.0), (1.0, 2.5), (10.0, 5.0)] };
        let svg = draw("", "", Spacing::Linear, &[line]).unwrap();
        assert!(svg.contains(r#"points="60.0,260.0 270.0,150.0 480.0,40.0""#), "{svg}");
    }

    #[test]
    fn logarithmic_costs_lie_between_powers_of_ten() {
        let line = Line { name: "Narthex".to_owned(), points: vec![(1.0, 10.0), (30.0, 100.0)] };
        let svg = draw("", "", Spacing::Logarithmic, &[line]).unwrap();
        assert!(svg.contains(r#"points="60.0,260.0 480.0,150.0""#) && svg.contains(">1000<"), "{svg}");
    }
}
