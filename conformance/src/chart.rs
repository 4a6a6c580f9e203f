//! Draws the score as a chart: three bars, and below them one cell per file. The more of a file's statements match, the
//! greener its cell.

use crate::score::{FileScore, Score, percent};
use std::fmt::Write;

const WIDTH: usize = 980;
const GRID_COLUMNS: usize = 7;
const CELL_WIDTH: usize = 134;
const CELL_HEIGHT: usize = 19;
const LEFT_MARGIN: usize = 20;
const GRID_TOP: usize = 190;

/// Returns the chart as SVG.
pub fn draw_chart(score: &Score) -> String {
    let rows = score.files.len().div_ceil(GRID_COLUMNS);
    let height = GRID_TOP + rows * CELL_HEIGHT + 40;
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" viewBox=\"0 0 {WIDTH} {height}\" \
         font-family=\"Helvetica, Arial, sans-serif\">\n<rect width=\"100%\" height=\"100%\" fill=\"#ffffff\"/>\n"
    );
    draw_text(
        &mut out,
        LEFT_MARGIN,
        34,
        20,
        "#1f2933",
        &format!("PostgreSQL {}'s own suites, against Redoubt", score.version),
    );
    let (matched, total) = score.statement_counts();
    draw_bar(&mut out, 62, "files", score.files_passed(), score.files.len());
    draw_bar(&mut out, 92, "statements", matched, total);
    draw_bar(&mut out, 122, "isolation specs", score.specs_passed(), score.spec_results.len());
    let trouble = format!(
        "crashes {}   hangs {}   internal errors {}   commit {}",
        score.crash_count(),
        score.hang_count(),
        score.internal_error_count(),
        score.commit
    );
    draw_text(&mut out, LEFT_MARGIN, 164, 12, "#52606d", &trouble);
    for (index, file) in score.files.iter().enumerate() {
        // The cells are filled column by column, so that the schedule reads from top to bottom.
        let (column, row) = (index / rows, index % rows);
        draw_cell(&mut out, LEFT_MARGIN + column * CELL_WIDTH, GRID_TOP + row * CELL_HEIGHT, file);
    }
    let legend = "share of a file's statements that match: pale to green; bold with a frame: the whole file passes; \
                  red edge: crash or hang";
    draw_text(&mut out, LEFT_MARGIN, height - 14, 11, "#52606d", legend);
    out.push_str("</svg>\n");
    out
}

fn draw_text(out: &mut String, x: usize, y: usize, size: usize, colour: &str, content: &str) {
    // Writing to a String cannot fail, here and below.
    let _written = writeln!(
        out,
        "<text x=\"{x}\" y=\"{y}\" font-size=\"{size}\" fill=\"{colour}\">{}</text>",
        escape_xml(content)
    );
}

fn draw_bar(out: &mut String, y: usize, name: &str, part: usize, whole: usize) {
    let (start, full) = (150, 600);
    let share = percent(part, whole);
    let filled = (full as f64 * share / 100.0).round();
    draw_text(out, LEFT_MARGIN, y + 14, 13, "#1f2933", name);
    let _written = writeln!(
        out,
        "<rect x=\"{start}\" y=\"{y}\" width=\"{full}\" height=\"18\" rx=\"3\" fill=\"#e4e7eb\"/>\
         <rect x=\"{start}\" y=\"{y}\" width=\"{filled}\" height=\"18\" rx=\"3\" fill=\"#2f8f5b\"/>"
    );
    draw_text(out, start + full + 12, y + 14, 13, "#1f2933", &format!("{part} of {whole}  ({share:.1} %)"));
}

fn draw_cell(out: &mut String, x: usize, y: usize, file: &FileScore) {
    let share = percent(file.matched_statements, file.total_statements) / 100.0;
    // The colour ranges from near white to a mid green on which black text is still readable.
    let mix = |from: f64, to: f64| (from + (to - from) * share).round();
    let colour = format!("rgb({},{},{})", mix(246.0, 104.0), mix(247.0, 190.0), mix(248.0, 135.0));
    let edge = match (file.crashed || file.hung, file.passed) {
        (true, _) => " stroke=\"#c81e1e\" stroke-width=\"2\"",
        (false, true) => " stroke=\"#14532d\" stroke-width=\"1.5\"",
        (false, false) => "",
    };
    let weight = if file.passed { " font-weight=\"bold\"" } else { "" };
    let (width, height) = (CELL_WIDTH - 4, CELL_HEIGHT - 3);
    let name: String = file.name.chars().take(19).collect();
    let _written = writeln!(
        out,
        "<g><title>{full}: {matched} of {total}</title><rect x=\"{x}\" y=\"{y}\" width=\"{width}\" height=\"{height}\" \
         rx=\"2\" fill=\"{colour}\"{edge}/><text x=\"{text_x}\" y=\"{text_y}\" font-size=\"10\" fill=\"#1f2933\"{weight}>{name}</text></g>",
        full = escape_xml(&file.name),
        matched = file.matched_statements,
        total = file.total_statements,
        text_x = x + 4,
        text_y = y + 12,
        name = escape_xml(&name),
    );
}

fn escape_xml(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
