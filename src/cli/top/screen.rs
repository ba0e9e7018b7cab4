//! Draws the frames of `top` on the terminal.

use super::board::{Panel, TopFrame};
use crate::explain::presentation;
use muster_api::explain::Severity;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Style};
use ratatui::text::Line;
use ratatui::widgets::{Block, Borders, Padding, Paragraph, Wrap};
use ratatui::{DefaultTerminal, Frame};
use rustix::termios::{OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};
use std::fs::File;
use std::io::{self, Read};

/// Below this width, members and services are one above the other.
const TWO_COLUMNS_FROM: u16 = 100;
const CTRL_C: u8 = 3;
const ESCAPE: u8 = 27;

/// Draws until `next` has no frame or the user quits, and restores the terminal.
pub(super) fn show(has_colour: bool, next: impl FnMut() -> Option<TopFrame>) -> io::Result<()> {
    let keyboard = File::open("/dev/tty")?;
    let shown = ratatui::try_init().and_then(|mut terminal| {
        let drawn = redraw(&mut terminal, keyboard, has_colour, next);
        let restored = terminal.show_cursor();
        // Its destructor would print that error, and panic on a terminal that has hung up.
        std::mem::forget(terminal);
        drawn.and(restored)
    });
    shown.and(ratatui::try_restore())
}

fn redraw(
    terminal: &mut DefaultTerminal,
    mut keyboard: File,
    has_colour: bool,
    mut next: impl FnMut() -> Option<TopFrame>,
) -> io::Result<()> {
    // A read returns after 0.2 s without a key, and each draw adapts to the terminal's size.
    let mut mode = tcgetattr(&keyboard)?;
    (
        mode.special_codes[SpecialCodeIndex::VMIN],
        mode.special_codes[SpecialCodeIndex::VTIME],
    ) = (0, 2);
    tcsetattr(&keyboard, OptionalActions::Now, &mode)?;
    let mut keys = [0; 64];
    while let Some(frame) = next() {
        terminal.draw(|screen| draw(screen, &frame, has_colour))?;
        let typed = keyboard.read(&mut keys).map(|count| &keys[..count])?;
        if typed == [ESCAPE] || typed.contains(&b'q') || typed.contains(&CTRL_C) {
            break;
        }
    }
    Ok(())
}

fn draw(screen: &mut Frame<'_>, frame: &TopFrame, has_colour: bool) {
    let (area, [summary, servers, ..]) = (screen.area(), &frame.panels);
    let width = usize::from(area.width.saturating_sub(8).max(1));
    let heights = [
        summary
            .lines
            .iter()
            .map(|(_, line)| line.len().div_ceil(width))
            .sum(),
        servers.lines.len(),
    ];
    let [first, second] = heights
        .map(|lines: usize| Constraint::Length(lines.min(usize::from(area.height)) as u16 + 1));
    let [head, servers, lists, changes] =
        Layout::vertical([first, second, Constraint::Fill(3), Constraint::Fill(1)]).areas(area);
    let [members, services] = match area.width >= TWO_COLUMNS_FROM {
        true => Layout::horizontal([Constraint::Fill(2), Constraint::Fill(3)])
            .spacing(2)
            .areas(lists),
        false => Layout::vertical([Constraint::Fill(1); 2]).areas(lists),
    };
    screen.render_widget(
        paragraph(summary, " q quits ", has_colour).wrap(Wrap { trim: false }),
        head,
    );
    for (panel, area) in frame.panels[1..]
        .iter()
        .zip([servers, members, services, changes])
    {
        let (note, style) = (
            overflow(panel, area),
            if frame.is_outdated {
                Style::new().dim()
            } else {
                Style::new()
            },
        );
        screen.render_widget(
            paragraph(panel, &note, has_colour && !frame.is_outdated).style(style),
            area,
        );
    }
}

fn overflow(panel: &Panel, area: Rect) -> String {
    match panel.more
        + panel
            .lines
            .len()
            .saturating_sub(area.height.saturating_sub(1).into())
    {
        0 => String::new(),
        more => format!(" {more} more "),
    }
}

fn paragraph<'a>(panel: &'a Panel, note: &'a str, has_colour: bool) -> Paragraph<'a> {
    let style = |severity| match severity {
        None => Style::new().dim(),
        Some(severity) if has_colour && severity > Severity::Ok => {
            Style::new().fg(Color::Indexed(presentation(severity).2))
        }
        Some(_) => Style::new(),
    };
    let block = Block::new().borders(Borders::TOP).padding(Padding::left(1));
    let block = block
        .title(Line::styled(
            format!(" {} ", panel.title),
            Style::new().bold(),
        ))
        .title(Line::raw(note).right_aligned());
    Paragraph::new(
        panel
            .lines
            .iter()
            .map(|(severity, line)| Line::styled(line.as_str(), style(*severity)))
            .collect::<Vec<_>>(),
    )
    .block(block)
}
