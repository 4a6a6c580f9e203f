//! Reads a server's `/metrics` endpoint.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// The timeout for the HTTP response.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the values of the named metrics from the server whose `redoubt.metrics_address` has this port. A name
/// includes its labels, if it has any.
///
/// # Errors
/// Fails if the server does not respond or a metric is missing.
pub fn read_metrics<const N: usize>(port: u16, names: [&str; N]) -> Result<[f64; N], String> {
    let text = fetch_metrics_text(port).map_err(|error| format!("metrics: {error}"))?;
    let mut numbers = [0.0; N];
    for (number, name) in numbers.iter_mut().zip(names) {
        *number = find_metric(&text, name).ok_or_else(|| format!("the metrics do not have {name}"))?;
    }
    Ok(numbers)
}

fn fetch_metrics_text(port: u16) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

fn find_metric(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_found_by_its_exact_name() {
        let text = "# TYPE a_total counter\na_total 12\na_total_more{b=\"c\"} 1.5\n";
        let check = |name: &str, expect: Option<f64>| assert_eq!(find_metric(text, name), expect, "{name}");
        check("a_total", Some(12.0));
        check("a_total_more{b=\"c\"}", Some(1.5));
        check("a", None);
    }
}
