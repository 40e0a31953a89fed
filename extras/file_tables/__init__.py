"""Tables that belong to images or clips: they give labels, owners and persons, or hold the samples themselves."""
