"""Read one owner's samples, and agree with the others on classes, columns and scaling without pooling any."""
