"""Write a trained model in forms that need nothing of this project: ONNX, or a folder for transformers."""
