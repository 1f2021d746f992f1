"""The curves of a soak as a picture."""

from matplotlib.figure import Figure

from tests.long.soak.samples import MEASURES, WINDOW, curves


def plot(samples, path):
    """Draw one chart for each measure, with the two windows that are compared."""
    turns = samples[-1].turns
    figure = Figure(figsize=(11, 10), layout="constrained")
    charts = dict(zip(MEASURES, figure.subplots(len(MEASURES), sharex=True), strict=True))
    for (measure, process), points in curves(samples).items():
        charts[measure].plot(*zip(*points, strict=True), label=process, linewidth=1)
    for measure, chart in charts.items():
        for share in (0.5, 1):
            chart.axvspan((share - WINDOW) * turns, share * turns, color="0.93")
        chart.set(ylabel=measure, ylim=(0, None))
        chart.legend(loc="upper left", bbox_to_anchor=(1, 1))
    chart.set_xlabel("lock turns")
    chart.xaxis.set_major_formatter("{x:,.0f}")
    figure.savefig(path)
