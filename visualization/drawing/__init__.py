"""What all plots share: colours, fonts, the wording of measures, and figures in the sizes of papers. Nothing here
knows a run."""
